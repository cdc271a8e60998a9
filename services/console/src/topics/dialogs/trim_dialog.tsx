/** Deletes the records at the beginning of a topic's partitions. */

import { IsolationLevel } from "@millstream/v1/broker_service_pb";
import type { Topic } from "@millstream/v1/metadata_service_pb";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { broker, metadata } from "../../api/clients";
import { checkResults } from "../../api/failure";
import { count, counted, sum } from "../../text/numbers";
import { DAY_MS, inputTime } from "../../text/times";
import { FormDialog } from "../../ui/dialog";
import { Choice } from "../../ui/fields";
import { Notice } from "../../ui/notices";
import { Loaded } from "../../ui/states";
import { TimeInput } from "../../ui/time_input";
import { ReadersWarning } from "../readers";
import type { TopicDialogProps } from "./props";

/** Returns for each partition its offsets, and the first offset to keep. */
async function plan(
  { topicId, partitions }: Topic,
  beforeMs: number | undefined,
  signal: AbortSignal,
) {
  async function offsets(
    kind: { case: "earliest" | "latest"; value: true } | { case: "timestampMs"; value: bigint },
  ) {
    const queries = partitions.map(({ partition }) => ({ topicId, partition, position: { kind } }));
    const isolationLevel = IsolationLevel.READ_UNCOMMITTED;
    const { answers } = await broker.listOffsets({ queries, isolationLevel }, { signal });
    checkResults(answers);
    return answers.map((answer) => answer.offset);
  }
  // The ends are read first, so that a record that arrives during the lookups is kept.
  const ends = await offsets({ case: "latest", value: true });
  const starts = await offsets({ case: "earliest", value: true });
  const firstKept =
    beforeMs === undefined ? ends : await offsets({ case: "timestampMs", value: BigInt(beforeMs) });
  return partitions.map(({ partition }, index) => {
    const [start = 0n, end = 0n] = [starts[index], ends[index]];
    return { partition, start, end, beforeOffset: firstKept[index] ?? end };
  });
}

export function TrimDialog({ topic, usage, onClose }: TopicDialogProps) {
  const [scope, setScope] = useState<"old" | "all">("old");
  const [time, setTime] = useState(() => inputTime(Date.now() - DAY_MS));
  const beforeMs = scope === "old" ? Date.parse(time) : undefined;
  const isComplete = beforeMs === undefined || beforeMs >= 0;
  const preview = useQuery({
    queryKey: ["trim", topic.topicId.join(), scope, time],
    queryFn: ({ signal }) => plan(topic, beforeMs, signal),
    enabled: isComplete,
    refetchInterval: false,
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
  const trimmed = preview.data?.filter((one) => one.beforeOffset > one.start) ?? [];
  const deleted = sum(trimmed, (one) => one.beforeOffset - one.start);

  async function trim() {
    // Records are deleted by the topic's name. This call fails if another topic now has that name.
    await metadata.describeTopics({ topicIds: [topic.topicId] });
    const deletions = trimmed.map(({ partition, beforeOffset }) => ({
      topic: topic.name,
      partition,
      beforeOffset,
    }));
    checkResults((await broker.deleteRecords({ deletions })).results);
    return `Deleted the records at ${counted(deleted, "offset")} from ${topic.name}.`;
  }

  return (
    <FormDialog
      title={`Trim ${topic.name}`}
      action="Delete the records"
      confirm={topic.name}
      disabled={!deleted}
      submit={trim}
      onClose={onClose}
    >
      <Choice
        label="Records to delete"
        options={{ old: "Old records", all: "All records" }}
        value={scope}
        onChange={setScope}
      />
      {scope === "old" && (
        <TimeInput label="Delete the records before" defaultValue={time} onChange={setTime} />
      )}
      {isComplete && (
        <Loaded query={preview}>
          {(partitions) =>
            deleted ? (
              <Notice tone="warning">
                This deletes the records at {count(deleted)} of{" "}
                {counted(
                  sum(partitions, (one) => one.end - one.start),
                  "offset",
                )}
                {usage.archive && ", also from the archive"}, and cannot be undone.
              </Notice>
            ) : (
              <Notice tone="info">There are no such records.</Notice>
            )
          }
        </Loaded>
      )}
      {deleted > 0 && <ReadersWarning topic={topic.name} />}
    </FormDialog>
  );
}
