/** The kind and URL of a destination, as a part of a form. */

import { type AlertDestination, AlertDestinationKind } from "@millstream/v1/alert_service_pb";
import { Input, Select, textOf } from "../ui/fields";

export const KIND_TITLES: Partial<Record<AlertDestinationKind, string>> = {
  [AlertDestinationKind.WEBHOOK]: "JSON webhook",
  [AlertDestinationKind.SLACK]: "Slack-compatible",
  [AlertDestinationKind.ALERTMANAGER]: "Alertmanager",
};

export function DestinationFields({ stored }: { stored?: AlertDestination }) {
  return (
    <>
      <Select
        label="Kind"
        name="destinationKind"
        options={Object.entries(KIND_TITLES)}
        defaultValue={stored?.kind}
      />
      <Input
        label="URL"
        name="url"
        type="url"
        required={!stored}
        hint={stored ? "Leave it empty to keep the stored URL." : "It is never shown again."}
      />
    </>
  );
}

export function destinationOf(form: FormData): { kind: AlertDestinationKind; url: string } {
  return { kind: Number(textOf(form, "destinationKind")), url: textOf(form, "url") };
}
