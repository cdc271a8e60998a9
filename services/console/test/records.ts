import { create } from "@bufbuild/protobuf";
import { SubscribedRecordSchema } from "@millstream/v1/broker_service_pb";
import { Line } from "../src/logs/model/line";

export const utf8 = (text: string) => new TextEncoder().encode(text);

export function lineOf(value: string | Uint8Array, headers: Record<string, string> = {}): Line {
  const record = create(SubscribedRecordSchema, {
    offset: 7n,
    timestampMs: 1000n,
    valueForm: { case: "value", value: typeof value === "string" ? utf8(value) : value },
    headers: Object.entries(headers).map(([name, text]) => ({ name, value: utf8(text) })),
  });
  return new Line("logs", record);
}
