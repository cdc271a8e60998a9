/** A table of queues with their backlogs. */

import type { Queue } from "@millstream/v1/queue_service_pb";
import { sentence } from "../api/failure";
import { href } from "../route";
import { escaped } from "../text/escapes";
import { count, duration } from "../text/numbers";
import { Links } from "../ui/layout";
import { Notice, withCode } from "../ui/notices";
import { type Column, Table } from "../ui/table";
import { figuresOf } from "./figures";
import { QueueBadge } from "./status";

const COLUMNS: Column<{ queue: Queue } & ReturnType<typeof figuresOf>>[] = [
  {
    title: "Queue",
    sortKey: (row) => row.queue.groupId,
    cell: ({ queue }) => (
      <a className="name" href={href("queues", queue.groupId)}>
        {escaped(queue.groupId)}
      </a>
    ),
  },
  { title: "State", minor: true, cell: (row) => <QueueBadge queue={row.queue} /> },
  {
    title: "Topics",
    minor: true,
    cell: (row) => <Links page="topics" names={row.topics} />,
  },
  {
    title: "Workers",
    numeric: true,
    minor: true,
    sortKey: (row) => row.queue.memberCount,
    cell: (row) => count(row.queue.memberCount),
  },
  {
    title: "Depth",
    numeric: true,
    sortKey: (row) => row.depth,
    cell: (row) => count(row.depth),
  },
  {
    title: "Oldest",
    numeric: true,
    sortKey: (row) => row.oldestAgeMs,
    cell: (row) => duration(row.oldestAgeMs),
  },
  {
    title: "In progress",
    numeric: true,
    minor: true,
    sortKey: (row) => row.inProgress,
    cell: (row) => count(row.inProgress),
  },
  {
    title: "Delayed",
    numeric: true,
    minor: true,
    sortKey: (row) => row.delayed,
    cell: (row) => count(row.delayed),
  },
  {
    title: "Dead letters",
    numeric: true,
    sortKey: (row) => row.deadLetters,
    cell: (row) => count(row.deadLetters),
  },
];
// A queue does not count the dead letters of one topic.
const TOPIC_COLUMNS = COLUMNS.filter(({ title }) => !["Topics", "Dead letters"].includes(title));

export function MissingQueues({ problems }: { problems: string[] }) {
  return (
    problems.length > 0 && (
      <Notice tone="warning">
        Queues may be missing. {withCode(problems.map(sentence).join(" "))}
      </Notice>
    )
  );
}

interface Props {
  queues: Queue[];
  /** Shows only the queues that read this topic, and only their backlog in it. */
  topic?: string;
  empty: string;
}

export function QueueTable({ queues, topic, empty }: Props) {
  const shown = topic
    ? queues
        .map((queue) => ({
          ...queue,
          partitions: queue.partitions.filter((one) => one.topic === topic),
        }))
        .filter(({ partitions }) => partitions.length)
    : queues;
  return (
    <Table
      name="queues"
      rows={shown.map((queue) => ({ queue, ...figuresOf(queue) }))}
      rowKey={(row) => row.queue.groupId}
      sort="-Depth"
      empty={empty}
      columns={topic ? TOPIC_COLUMNS : COLUMNS}
    />
  );
}
