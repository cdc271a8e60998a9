/** A picture of a topic's replicas, with a row for each partition and a column for each broker. */

import type { Partition, Topic } from "@millstream/v1/metadata_service_pb";
import type { ReplicaUsage, TopicUsage } from "@millstream/v1/monitoring_service_pb";
import { Check, Crown, TriangleAlert, X } from "lucide-react";
import { useCluster } from "../api/queries";
import { bytes, compact, count, duration, UNKNOWN } from "../text/numbers";
import { Badge, Card } from "../ui/layout";
import { type Column, Table } from "../ui/table";
import { archiveColumns } from "./tiers";

interface ReplicaProps {
  partition: Partition;
  nodeId: number;
  usage: ReplicaUsage | undefined;
  isDown: boolean;
}

function roleOf({ partition, nodeId, isDown }: ReplicaProps) {
  if (partition.leaderId === nodeId) return { style: "leader", icon: Crown, text: "Leader" };
  if (partition.damagedReplicaIds.includes(nodeId))
    return { style: "bad", icon: X, text: "Corrupt" };
  if (isDown) return { style: "bad", icon: X, text: "Down" };
  if (partition.inSyncReplicaIds.includes(nodeId))
    return { style: "ok", icon: Check, text: "In sync" };
  const isNew = partition.addingReplicaIds.includes(nodeId);
  return { style: "warning", icon: TriangleAlert, text: isNew ? "Being added" : "Out of sync" };
}

function Replica(props: ReplicaProps) {
  if (!props.partition.replicaIds.includes(props.nodeId)) return null;
  const { style, icon: Icon, text } = roleOf(props);
  const { lagRecords, lagMs } = props.usage ?? {};
  return (
    <span className={`replica ${style}`}>
      <Icon aria-hidden />
      <span>{text}</span>
      {!!lagRecords && (
        <small>
          {compact(Number(lagRecords))}&nbsp;behind
          {!!lagMs && lagMs >= 1000 && `, ${duration(lagMs).replaceAll(" ", "\u00a0")}`}
        </small>
      )}
    </span>
  );
}

function Isr({ partition }: { partition: Partition }) {
  if (partition.leaderId === undefined) return <Badge tone="bad">No leader</Badge>;
  // The spaces do not break, so that a narrow column keeps the figures on one line.
  const text = `${partition.inSyncReplicaIds.length}\u00a0of\u00a0${partition.replicaIds.length}`;
  if (partition.underMinInSyncReplicas) return <Badge tone="bad">{text}, below the minimum</Badge>;
  return partition.underReplicated ? <Badge tone="warning">{text}</Badge> : text;
}

export function PartitionMap({ topic, usage }: { topic: Topic; usage: TopicUsage }) {
  const down = new Set(
    useCluster()
      .data?.nodes.filter((node) => node.fenced)
      .map((node) => node.nodeId),
  );
  const brokers = [...new Set(topic.partitions.flatMap((one) => one.replicaIds))].sort(
    (a, b) => a - b,
  );
  const logs = (one: Partition) => usage.partitions[one.partition];
  const replica = (one: Partition, nodeId?: number) =>
    logs(one)?.replicas.find((each) => each.nodeId === nodeId);
  const size = (one: Partition) => replica(one, one.leaderId)?.sizeBytes;

  function offsets(one: Partition): string {
    const { logStartOffset, highWatermark } = logs(one) ?? {};
    if (highWatermark === undefined) return UNKNOWN;
    return logStartOffset === highWatermark
      ? "empty"
      : `${count(logStartOffset)} – ${count(highWatermark - 1n)}`;
  }

  const columns: Column<Partition>[] = [
    { title: "Partition", sortKey: (one) => one.partition, cell: (one) => one.partition },
    {
      title: "ISR",
      sortKey: (one) => one.inSyncReplicaIds.length,
      cell: (one) => <Isr partition={one} />,
    },
    ...brokers.map((nodeId) => ({
      title: `Broker ${nodeId}`,
      cell: (one: Partition) => (
        <Replica
          partition={one}
          nodeId={nodeId}
          usage={replica(one, nodeId)}
          isDown={down.has(nodeId)}
        />
      ),
    })),
    { title: "Offsets", numeric: true, minor: true, cell: offsets },
    {
      title: usage.archive ? "On disk" : "Size",
      numeric: true,
      minor: true,
      sortKey: size,
      cell: (one) => bytes(size(one)),
    },
    ...(usage.archive ? archiveColumns((partition: Partition) => logs(partition)?.archive) : []),
  ];
  return (
    <Card title="Partitions">
      <Table
        name="partitions"
        columns={columns}
        rows={topic.partitions}
        rowKey={(one) => one.partition}
        sort="Partition"
        empty=""
      />
    </Card>
  );
}
