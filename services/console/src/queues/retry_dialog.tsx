/** Sends the waiting dead letters of a queue again, or discards them. */

import type { Queue } from "@millstream/v1/queue_service_pb";
import { useQuery } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { useReaders } from "../api/queries";
import { placeId } from "../logs/model/line";
import { RecordLink } from "../records/address";
import { escaped, oneLine } from "../text/escapes";
import { asCode } from "../text/names";
import { count, counted, listed } from "../text/numbers";
import { Omissions } from "../topics/readers";
import { FormDialog } from "../ui/dialog";
import { Choice, Input, Select } from "../ui/fields";
import { Notice, withCode } from "../ui/notices";
import { Loaded } from "../ui/states";
import { Table } from "../ui/table";
import { previewRetry, retry } from "./dead_letter_retrying";
import { figuresOf } from "./figures";

const SHOWN_MAX = 20;
const ERROR_LENGTH_MAX = 200;

export function RetryDialog({ queue, onClose }: { queue: Queue; onClose: () => void }) {
  const { groupId } = queue;
  const { topics } = figuresOf(queue);
  const [action, setAction] = useState<"send" | "discard">("send");
  const [source, setSource] = useState("");
  const [number, setNumber] = useState("");
  const [done, setDone] = useState<number>();
  const [closing] = useState(() => new AbortController());
  useEffect(() => () => closing.abort(), [closing]);
  const discards = action === "discard";
  const isValid = /^([1-9]\d*)?$/.test(number);
  const scope = { groupId, source, limit: Number(number) || Number.POSITIVE_INFINITY };
  const preview = useQuery({
    queryKey: ["retry", groupId, source, number],
    queryFn: ({ signal }) => previewRetry(scope, SHOWN_MAX, signal),
    enabled: isValid,
    refetchInterval: false,
    refetchOnWindowFocus: false,
    gcTime: 0,
  });

  async function run() {
    try {
      const total = await retry(scope, { discards, onProgress: setDone, stopped: closing.signal });
      const letters = counted(total, "dead letter");
      return discards ? `Discarded ${letters}.` : `Sent ${letters} again.`;
    } finally {
      setDone(undefined);
    }
  }

  return (
    <FormDialog
      title={`Retry the dead letters of ${groupId}`}
      size="wide"
      action={discards ? "Discard the dead letters" : "Send the dead letters"}
      confirm={discards ? groupId : undefined}
      disabled={!isValid || !preview.isSuccess || !preview.data.total}
      submit={run}
      onClose={onClose}
    >
      <Choice
        label="Action"
        options={{ send: "Send again", discard: "Discard" }}
        value={action}
        onChange={setAction}
      />
      <div className="field-row">
        <Select
          label="Failed records of"
          value={source}
          onChange={(event) => setSource(event.target.value)}
          options={[["", "All topics"], ...topics.map((name) => [name, name] as const)]}
        />
        <Input
          label="Only the first"
          type="number"
          min={1}
          placeholder="All"
          value={number}
          onChange={(event) => setNumber(event.target.value)}
        />
      </div>
      {isValid && (
        <Loaded query={preview}>
          {({ first, total }) => (
            <div className="preview">
              <p role="status">
                <strong>Preview:</strong> {counted(total, "dead letter")}.{" "}
                {discards
                  ? "They stay in their topic, but no later retry sends them."
                  : "Each gets a new set of attempts, and other queues skip it."}
                {total > first.length && ` These are the first ${first.length}.`}
              </p>
              <Table
                name="letters"
                rows={first}
                rowKey={placeId}
                empty="No dead letter is waiting."
                columns={[
                  {
                    title: "Dead letter",
                    cell: (letter) => (
                      <span className="wrap">
                        <RecordLink place={letter} />
                      </span>
                    ),
                  },
                  { title: "Topic", minor: true, cell: (letter) => escaped(letter.source) },
                  {
                    title: "Error",
                    cell: ({ error }) => (
                      <span className="wrap">{oneLine(error, ERROR_LENGTH_MAX)}</span>
                    ),
                  },
                ]}
              />
            </div>
          )}
        </Loaded>
      )}
      {!discards && topics.length > 0 && <RepeatingGroups topics={source ? [source] : topics} />}
      {done !== undefined && (
        <Notice tone="info">
          {count(done)} of {count(preview.data?.total)} are done. Cancel stops before the next one.
        </Notice>
      )}
    </FormDialog>
  );
}

function RepeatingGroups({ topics }: { topics: string[] }) {
  return (
    <Loaded query={useReaders(topics)}>
      {(readers) => {
        const groups = readers.visible.filter(({ isQueue }) => !isQueue);
        const names = groups.map(({ groupId }) => asCode(groupId));
        return (
          <>
            {names.length > 0 && (
              <Notice tone="warning">
                Consumer groups also read the copies in their topics:{" "}
                {withCode(listed(names, names.length))}.
              </Notice>
            )}
            <Omissions readers={readers} />
          </>
        );
      }}
    </Loaded>
  );
}
