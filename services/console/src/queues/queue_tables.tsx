/** The tables on the page of a queue. */

import type { Queue, QueuePartition } from "@millstream/v1/queue_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { RotateCw } from "lucide-react";
import { useState } from "react";
import { useMayOn } from "../api/permissions";
import { deadLettersHref } from "../groups/dead_letters_link";
import { memberName } from "../groups/group_tables";
import { href } from "../route";
import { count, duration } from "../text/numbers";
import { Button } from "../ui/button";
import { Card, Links } from "../ui/layout";
import { SettingName, SettingValue } from "../ui/setting";
import { type Column, Table } from "../ui/table";
import { topicFiguresOf } from "./figures";
import { RetryDialog } from "./retry_dialog";

export function placeOf({ topic, partition }: QueuePartition): string {
  return `${topic}:${partition}`;
}

function RecordsLink({ topic, groupId }: { topic: string; groupId: string }) {
  const may = useMayOn("topics", topic);
  return may(AclOperation.READ) && <a href={deadLettersHref([topic], groupId)}>Show records</a>;
}

export function DeadLetters({ queue }: { queue: Queue }) {
  const mayRetry = useMayOn("groups", queue.groupId)(AclOperation.READ);
  const [isRetrying, setRetrying] = useState(false);
  const sources = Object.entries(queue.deadLetterTopics)
    .filter(([, target]) => target)
    .sort();
  const rows = queue.deadLetterBacklogs
    .map(({ topic, waiting, nextOffsets }) => ({
      topic,
      waiting,
      // A topic that the user may not see has a count, but no partitions.
      isHidden: !nextOffsets.length,
      sources: sources.flatMap(([source, target]) => (target === topic ? [source] : [])),
    }))
    .filter((row) => row.waiting || row.sources.length);
  return (
    <Card
      title="Dead letters"
      aside={
        mayRetry &&
        rows.some((row) => row.waiting) && (
          <Button icon={RotateCw} onClick={() => setRetrying(true)}>
            Retry
          </Button>
        )
      }
    >
      <Table
        name="dead-letters"
        rows={rows}
        rowKey={(row) => row.topic}
        empty={
          sources.length
            ? "The dead-letter topic does not exist, or you may not see it."
            : "The queue has no dead-letter topic, so it discards a record after its last attempt."
        }
        columns={[
          {
            title: "Topic",
            cell: (row) => (row.isHidden ? row.topic : <Links page="topics" names={[row.topic]} />),
          },
          {
            title: "Failed records of",
            minor: true,
            cell: (row) => <Links page="topics" names={row.sources} />,
          },
          { title: "Waiting", numeric: true, cell: (row) => count(row.waiting) },
          {
            title: "Records",
            untitled: true,
            cell: (row) =>
              !row.isHidden && <RecordsLink topic={row.topic} groupId={queue.groupId} />,
          },
        ]}
      />
      {isRetrying && <RetryDialog queue={queue} onClose={() => setRetrying(false)} />}
    </Card>
  );
}

function figure<Field extends string>(
  title: string,
  field: Field,
): Column<Record<Field, number | bigint>> {
  return {
    title,
    numeric: true,
    minor: field !== "depth",
    sortKey: (row) => row[field],
    cell: (row) => count(row[field]),
  };
}

const BACKLOG: Column<
  Record<"depth" | "inProgress" | "delayed", number | bigint> & {
    oldestAgeMs?: number | bigint | undefined;
  }
>[] = [
  figure("Depth", "depth"),
  {
    title: "Oldest",
    numeric: true,
    sortKey: (row) => row.oldestAgeMs,
    cell: (row) => duration(row.oldestAgeMs),
  },
  figure("In progress", "inProgress"),
  figure("Delayed", "delayed"),
];

/** The totals of each topic, unless the summary or the table of partitions has them already. */
export function Topics({ queue }: { queue: Queue }) {
  const rows = topicFiguresOf(queue);
  if (rows.length < 2 || rows.length === queue.partitions.length) return null;
  return (
    <Card title="Topics">
      <Table
        name="topics"
        rows={rows}
        rowKey={(row) => row.topic}
        sort="Topic"
        empty="The queue has not read a topic yet."
        columns={[
          {
            title: "Topic",
            sortKey: (row) => row.topic,
            cell: (row) => <Links page="topics" names={[row.topic]} />,
          },
          ...BACKLOG,
        ]}
      />
    </Card>
  );
}

export function Partitions({ queue }: { queue: Queue }) {
  return (
    <Card title="Partitions">
      <Table
        name="partitions"
        rows={queue.partitions}
        rowKey={placeOf}
        sort="Partition"
        empty="The queue has not read a topic yet."
        columns={[
          {
            title: "Partition",
            sortKey: placeOf,
            cell: (row) => (
              <>
                <a href={href("topics", row.topic, { tab: "overview" })}>{row.topic}</a>:
                {row.partition}
              </>
            ),
          },
          ...BACKLOG,
          figure("Accepted so far", "accepted"),
          figure("Dead letters so far", "deadLetters"),
        ]}
      />
    </Card>
  );
}

export function Workers({ queue }: { queue: Queue }) {
  return (
    <Card title="Workers">
      <Table
        name="workers"
        rows={queue.members}
        rowKey={(member) => member.memberId}
        sort="Worker"
        empty="No worker of this queue is running."
        columns={[
          {
            title: "Worker",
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
            title: "Topics",
            minor: true,
            cell: (member) => <Links page="topics" names={member.topics} />,
          },
          {
            title: "In progress",
            numeric: true,
            sortKey: (member) => member.inProgress,
            cell: (member) => count(member.inProgress),
          },
        ]}
      />
    </Card>
  );
}

export function Settings({ queue }: { queue: Queue }) {
  return (
    <Card title="Settings">
      <Table
        name="settings"
        rows={queue.settings}
        rowKey={(setting) => setting.name}
        empty="The queue has no settings."
        columns={[
          {
            title: "Setting",
            cell: ({ name }) => (
              <div className="described">
                <SettingName name={name} />
              </div>
            ),
          },
          { title: "Value", cell: ({ name, value }) => <SettingValue name={name} value={value} /> },
          {
            title: "Source",
            minor: true,
            cell: (setting) =>
              setting.isDefault ? <span className="muted">default</span> : "this queue",
          },
        ]}
      />
    </Card>
  );
}
