/** The tables on the page of a group. */

import {
  AssignmentReason,
  type DescribeGroupResponse,
  type GroupChange,
  type GroupLag,
  type GroupMember,
  type PartitionLag,
  type TopicPartitions,
} from "@millstream/v1/group_coordinator_service_pb";
import { SkipForward } from "lucide-react";
import { href } from "../route";
import { escaped } from "../text/escapes";
import { count, listed, ranges, sampledDuration, UNKNOWN } from "../text/numbers";
import { ago, dateTime } from "../text/times";
import { Button } from "../ui/button";
import { Card, Meter } from "../ui/layout";
import { PHONE_WIDTH, useIsNarrow } from "../ui/screen";
import { Table } from "../ui/table";
import { StatusBadge } from "./lag";
import { lagText, urgencyOf, waitingRecordHref } from "./status";

export function memberName({ clientId, memberId }: { clientId: string; memberId: string }): string {
  return escaped(clientId ? `${clientId} (${memberId.slice(-6)})` : memberId);
}

function placesOf(assignment: TopicPartitions[]) {
  return assignment.flatMap(({ topic, partitions }) =>
    partitions.map((partition) => ({ topic, partition })),
  );
}

function WaitingRecords({ lag }: { lag: PartitionLag }) {
  return (
    <a href={waitingRecordHref(lag)} title={lag.lagRecords ? "Show the first record" : undefined}>
      {lagText(lag)}
    </a>
  );
}

export function Partitions({
  group,
  lag,
  onSkip,
}: {
  group: DescribeGroupResponse;
  lag: GroupLag | undefined;
  /** Undefined if the user may not move the group's offsets. */
  onSkip?: (lag: PartitionLag) => void;
}) {
  const isPhone = useIsNarrow(PHONE_WIDTH);
  const idOf = ({ topic, partition }: { topic: string; partition: number }) =>
    `${topic}:${partition}`;
  const owned = group.members.flatMap((member) =>
    placesOf(member.owned).map((place) => ({ ...place, member })),
  );
  const owners = new Map(owned.map((one) => [idOf(one), memberName(one.member)]));
  const committed = new Map(lag?.partitions.map((one) => [idOf(one), one]));
  const uncommitted = new Map(lag?.uncommittedPartitions.map((one) => [idOf(one), one]));
  // Coordinators before version 0.7.0 describe only the partitions with a committed offset.
  const places = new Map(
    [...owned, ...committed.values(), ...uncommitted.values()].map((one) => [idOf(one), one]),
  );
  const rows = [...places].map(([id, { topic, partition }]) => ({
    id,
    topic,
    partition,
    committed: committed.get(id),
    lag: committed.get(id) ?? uncommitted.get(id),
  }));
  const highest = rows.reduce((most, row) => Math.max(most, Number(row.lag?.lagRecords ?? 0)), 0);
  return (
    <Card title="Partitions">
      <Table
        name="partitions"
        rows={rows}
        rowKey={(row) => row.id}
        sort="Partition"
        empty="The group has no partitions and no committed offsets."
        columns={[
          {
            title: "Partition",
            sortKey: (row) => row.id,
            cell: (row) => (
              <span className="wrap">
                <a href={href("topics", row.topic, { tab: "overview" })}>{row.topic}</a>:
                {row.partition}
              </span>
            ),
          },
          {
            title: "Member",
            minor: true,
            sortKey: (row) => owners.get(row.id) ?? "",
            cell: (row) => owners.get(row.id) ?? UNKNOWN,
          },
          {
            title: "Committed offset",
            numeric: true,
            minor: true,
            cell: (row) => count(row.committed?.committedOffset),
          },
          {
            title: "End offset",
            numeric: true,
            minor: true,
            cell: (row) => count(row.lag?.endOffset),
          },
          {
            title: "Lag",
            numeric: true,
            sortKey: (row) => row.lag?.lagRecords,
            cell: (row) => (
              <>
                {row.lag && <WaitingRecords lag={row.lag} />}{" "}
                <Meter fraction={Number(row.lag?.lagRecords ?? 0) / highest} />
              </>
            ),
          },
          {
            title: "Time behind",
            numeric: true,
            minor: true,
            sortKey: (row) => row.lag?.lagMs,
            cell: (row) => sampledDuration(row.lag?.lagMs),
          },
          {
            title: "Last commit",
            numeric: true,
            minor: true,
            cell: (row) => (row.committed ? ago(row.committed.commitTimestampMs) : "never"),
          },
          {
            title: "Status",
            sortKey: (row) => urgencyOf(row.lag?.status),
            cell: (row) => <StatusBadge status={row.lag?.status} />,
          },
          {
            title: "Actions",
            untitled: true,
            numeric: true,
            cell: ({ id, lag }) =>
              onSkip &&
              !!(lag?.lagRecords || lag?.possibleLagRecords) && (
                <Button
                  kind="quiet"
                  icon={isPhone ? undefined : SkipForward}
                  label={`Skip a record of ${id}`}
                  onClick={() => onSkip(lag)}
                >
                  Skip
                </Button>
              ),
          },
        ]}
      />
    </Card>
  );
}

function Assignment({ member }: { member: GroupMember }) {
  const describe = (assignment: TopicPartitions[]) =>
    assignment
      .filter(({ partitions }) => partitions.length)
      .map(({ topic, partitions }) => `${topic}: ${ranges(partitions)}`)
      .sort()
      .join("; ") || "none";
  const [owned, target] = [describe(member.owned), describe(member.target)];
  return (
    <span className="wrap">
      {owned}
      {target !== owned && <span className="muted"> (changing to {target})</span>}
    </span>
  );
}

export function Members({ group }: { group: DescribeGroupResponse }) {
  return (
    <Card
      title="Members"
      aside={
        group.members.length > 0 && (
          <span className="muted">{escaped(group.assignor)} assignor</span>
        )
      }
    >
      <Table
        name="members"
        rows={group.members}
        rowKey={(member) => member.memberId}
        sort="Member"
        empty="No consumer of this group is running."
        columns={[
          {
            title: "Member",
            sortKey: memberName,
            cell: (member) => <span title={member.memberId}>{memberName(member)}</span>,
          },
          {
            title: "Host",
            minor: true,
            sortKey: (member) => member.clientHost,
            cell: (member) => member.clientHost,
          },
          {
            title: "Instance id",
            minor: true,
            cell: (member) => escaped(member.instanceId) || UNKNOWN,
          },
          { title: "Assigned partitions", cell: (member) => <Assignment member={member} /> },
        ]}
      />
    </Card>
  );
}

function cause(change: GroupChange): string {
  const member = change.memberId ? memberName(change) : "A member";
  const causes: Partial<Record<AssignmentReason, string>> = {
    [AssignmentReason.MEMBER_JOINED]: `${member} joined.`,
    [AssignmentReason.MEMBER_LEFT]: `${member} left.`,
    [AssignmentReason.MEMBER_FENCED]: `${member} was removed, because it did not respond in time.`,
    [AssignmentReason.SUBSCRIPTION_CHANGED]: `${member} changed its subscription.`,
    [AssignmentReason.TOPICS_CHANGED]: `Topics were created or deleted, or got more partitions: ${listed(change.topics)}`,
    [AssignmentReason.POLL_INTERVAL_EXCEEDED]: `${member} left, because its program did not poll within max.poll.interval.ms.`,
    [AssignmentReason.PARTITION_RESET]: `${member} had to give up a partition, because of a skip or a reset.`,
  };
  return causes[change.reason] ?? "The cause is not known.";
}

export function Rebalances({ group }: { group: DescribeGroupResponse }) {
  return (
    <Card title="Recent rebalances">
      <Table
        name="rebalances"
        rows={[...group.history.entries()].reverse()}
        rowKey={([index]) => index}
        empty="The group has not rebalanced since its coordinator loaded it."
        columns={[
          { title: "Time", cell: ([, change]) => dateTime(change.timestampMs) },
          { title: "Cause", cell: ([, change]) => <span className="wrap">{cause(change)}</span> },
          {
            title: "Group epoch",
            numeric: true,
            minor: true,
            cell: ([, change]) => change.groupEpoch,
          },
        ]}
      />
    </Card>
  );
}
