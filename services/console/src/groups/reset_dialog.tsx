/** Resets all partitions of a group, or one, to exactly the offsets that its preview shows. */

import type { GroupLag } from "@millstream/v1/group_coordinator_service_pb";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { coordinator } from "../api/clients";
import { checkResults } from "../api/failure";
import { count, counted, sum, UNKNOWN } from "../text/numbers";
import { HOUR_MS, inputTime } from "../text/times";
import { FormDialog } from "../ui/dialog";
import { Input, Select } from "../ui/fields";
import { Notice } from "../ui/notices";
import { Loaded } from "../ui/states";
import { Table } from "../ui/table";
import { TimeInput } from "../ui/time_input";
import { Fencing } from "./fencing";

const TARGETS = [
  ["latest", "The end: skip all unprocessed records"],
  ["earliest", "The beginning: read everything again"],
  ["timestampMs", "A point in time"],
  ["last", "A number of records before the end"],
  ["offset", "An offset"],
] as const;

type Target = (typeof TARGETS)[number][0];

/** Returns undefined while the input is incomplete. */
function positionOf(target: Target, time: string, number: string) {
  if (target === "latest" || target === "earliest") return { case: target, value: true };
  const value = target === "timestampMs" ? Date.parse(time) : number ? Number(number) : Number.NaN;
  return Number.isSafeInteger(value) && value >= 0
    ? { case: target, value: BigInt(value) }
    : undefined;
}

function idOf({ topic, partition }: { topic: string; partition: number }): string {
  return `${topic}:${partition}`;
}

export function ResetDialog({ lag, onClose }: { lag: GroupLag; onClose: () => void }) {
  const { groupId, memberCount } = lag;
  const [topic, setTopic] = useState("");
  const [place, setPlace] = useState<{ topic: string; partition: number }>();
  const [isConditional, setIsConditional] = useState(true);
  const [target, setTarget] = useState<Target>("latest");
  const [time, setTime] = useState(() => inputTime(Date.now() - HOUR_MS));
  const [number, setNumber] = useState("0");
  const kind = positionOf(target, time, number);
  const preview = useQuery({
    queryKey: ["reset", groupId, topic, place, target, time, number],
    async queryFn({ signal }) {
      if (place) {
        const request = { groupId, ...place, to: { kind }, validateOnly: true };
        const single = await coordinator.resetPartition(request, { signal });
        return { single, results: [{ ...place, topicId: single.topicId, offset: single.offset }] };
      }
      const request = {
        groupId,
        topics: topic ? [topic] : lag.topics,
        to: { kind },
        validateOnly: true,
      };
      const { results } = await coordinator.resetOffsets(request, { signal });
      checkResults(results);
      return { results };
    },
    enabled: kind !== undefined,
    refetchInterval: false,
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
  const places = [...lag.partitions, ...lag.uncommittedPartitions]
    .filter((one) => !topic || one.topic === topic)
    .map(({ topic, partition }) => ({ topic, partition }))
    .sort((a, b) => a.topic.localeCompare(b.topic) || a.partition - b.partition);
  const { single, results = [] } = preview.data ?? {};
  const committed = new Map(lag.partitions.map((one) => [idOf(one), one.committedOffset]));
  const rows = results.map(({ topic, topicId, partition, offset = 0n }) => {
    const id = idOf({ topic, partition });
    const current = single ? single.committed?.offset : committed.get(id);
    return {
      id,
      current,
      change: Number(offset - (current ?? offset)),
      commit: { topic, topicId, partition, offset },
    };
  });
  const skipped = sum(rows, (row) => Math.max(0, row.change));
  const repeated = sum(rows, (row) => Math.max(0, -row.change));

  const isBlocked = memberCount > 0 && !place;

  async function reset() {
    if (place && single) {
      await coordinator.resetPartition({
        groupId,
        ...place,
        topicId: single.topicId,
        to: { kind: { case: "offset", value: single.offset } },
        expected: isConditional ? single.committed : undefined,
      });
      return `Reset ${idOf(place)} of ${groupId}.`;
    }
    const { results } = await coordinator.resetOffsets({
      groupId,
      offsets: rows.map((row) => row.commit),
    });
    checkResults(results);
    return `Reset ${counted(results.length, "offset")} of ${groupId}.`;
  }

  return (
    <FormDialog
      title={`Reset the offsets of ${groupId}`}
      size="wide"
      action="Reset the offsets"
      confirm={groupId}
      disabled={isBlocked || !rows.length}
      submit={reset}
      onClose={onClose}
    >
      <div className="field-row">
        <Select
          label="Topic"
          value={topic}
          onChange={(event) => {
            setTopic(event.target.value);
            setPlace(undefined);
          }}
          options={[
            ["", "All topics of the group"],
            ...lag.topics.map((name) => [name, name] as const),
          ]}
        />
        <Select
          label="Partition"
          value={place ? idOf(place) : ""}
          onChange={(event) => setPlace(places.find((one) => idOf(one) === event.target.value))}
          options={[
            ["", "All partitions"],
            ...places.map((one) => [idOf(one), idOf(one)] as const),
          ]}
        />
      </div>
      <Select
        label="Reset to"
        value={target}
        onChange={(event) => setTarget(event.target.value as Target)}
        options={TARGETS}
      />
      {target === "timestampMs" && (
        <TimeInput label="Time" defaultValue={time} onChange={setTime} />
      )}
      {(target === "last" || target === "offset") && (
        <Input
          label={target === "last" ? "Records in each partition" : "Offset in each partition"}
          type="number"
          min={0}
          required
          value={number}
          onChange={(event) => setNumber(event.target.value)}
        />
      )}
      {kind && (
        <Loaded query={preview}>
          {() => (
            <div className="preview">
              <p role="status">
                <strong>Preview:</strong> the group skips {counted(skipped, "record")}, and reads{" "}
                {counted(repeated, "record")} again.
              </p>
              <Table
                name="preview"
                rows={rows}
                rowKey={(row) => row.id}
                empty="There are no partitions to reset."
                columns={[
                  { title: "Partition", cell: (row) => row.id },
                  { title: "Now", numeric: true, cell: (row) => count(row.current) },
                  {
                    title: "After the reset",
                    numeric: true,
                    cell: (row) => count(row.commit.offset),
                  },
                  {
                    title: "Change",
                    numeric: true,
                    cell: ({ current, change }) =>
                      current === undefined ? UNKNOWN : `${change > 0 ? "+" : ""}${count(change)}`,
                  },
                ]}
              />
            </div>
          )}
        </Loaded>
      )}
      {place && (
        <label className="check">
          <input
            type="checkbox"
            checked={isConditional}
            onChange={() => setIsConditional(!isConditional)}
          />
          Only if the committed offset is unchanged since this preview
        </label>
      )}
      {single && <Fencing reset={single} />}
      {isBlocked && (
        <Notice tone="warning">
          Stop the group’s {counted(memberCount, "member")} first. A running consumer would
          overwrite the new offsets. You can reset a single partition at any time.
        </Notice>
      )}
    </FormDialog>
  );
}
