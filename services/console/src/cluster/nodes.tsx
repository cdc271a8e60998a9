import {
  type DescribeClusterResponse,
  type Node,
  NodeRole,
  type QuorumNode,
} from "@millstream/v1/metadata_service_pb";
import type { BrokerUsage } from "@millstream/v1/monitoring_service_pb";
import { bytes, count, rate, UNKNOWN } from "../text/numbers";
import { Badge, Meter } from "../ui/layout";
import { Table } from "../ui/table";

const [DISK_WARNING, DISK_BAD] = [0.85, 0.95];

interface Props {
  cluster: DescribeClusterResponse;
  brokers: BrokerUsage[];
  /** Empty if the state of the quorum is not known. */
  voters: QuorumNode[];
  /** The ids of the nodes in which the health check found a failure. */
  atFault: Set<number>;
}

function Status({
  node,
  usage,
  voter,
  isAtFault,
}: {
  node: Node;
  usage?: BrokerUsage;
  voter?: QuorumNode;
  isAtFault: boolean;
}) {
  // Only brokers and coordinators have a session with the controller.
  const isOnlyVoter = node.roles.every((role) => role === NodeRole.METADATA);
  if (node.fenced || (isOnlyVoter && (voter ? !voter.connected : isAtFault)))
    return <Badge tone="bad">Down</Badge>;
  if (isOnlyVoter && !voter) return <Badge tone="neutral">Unknown</Badge>;
  if (usage?.failure) return <Badge tone="warning">Not responding</Badge>;
  if (isAtFault) return <Badge tone="warning">Faulty</Badge>;
  if (node.shuttingDown) return <Badge tone="warning">Drained</Badge>;
  if (node.decommissioning) return <Badge tone="warning">Decommissioning</Badge>;
  return <Badge tone="ok">Up</Badge>;
}

function Disk({ usage }: { usage: BrokerUsage | undefined }) {
  if (!usage?.diskTotalBytes) return UNKNOWN;
  const used = 1 - Number(usage.diskFreeBytes) / Number(usage.diskTotalBytes);
  return (
    <>
      {bytes(usage.diskFreeBytes)} free
      <span className="minor"> of {bytes(usage.diskTotalBytes)}</span>{" "}
      <Meter
        fraction={used}
        tone={used > DISK_BAD ? "bad" : used > DISK_WARNING ? "warning" : "neutral"}
      />
    </>
  );
}

export function Nodes({ cluster, brokers, voters, atFault }: Props) {
  const rows = cluster.nodes.map((node) => {
    const own = (other: { nodeId: number }) => other.nodeId === node.nodeId;
    const usage = brokers.find(own);
    return {
      node,
      usage,
      figures: usage?.failure ? undefined : usage,
      voter: voters.find(own),
      load: cluster.loads.find(own),
    };
  });
  const roles = (node: Node) =>
    node.roles.map((role) => NodeRole[role]?.toLowerCase()).join(", ") +
    (node.nodeId === cluster.controllerId && !atFault.has(node.nodeId) ? " (controller)" : "");
  return (
    <Table
      name="nodes"
      rows={rows}
      rowKey={({ node }) => node.nodeId}
      sort="Node"
      empty="No node has registered."
      columns={[
        {
          title: "Node",
          sortKey: ({ node }) => node.nodeId,
          cell: ({ node }) => <strong>{node.nodeId}</strong>,
        },
        {
          title: "Status",
          cell: (row) => <Status {...row} isAtFault={atFault.has(row.node.nodeId)} />,
        },
        {
          title: "Roles",
          sortKey: ({ node }) => roles(node),
          cell: ({ node }) => <span className="wrap">{roles(node)}</span>,
        },
        {
          title: "Address",
          minor: true,
          cell: ({ node }) => `${node.host}:${node.port}${node.rack && ` (${node.rack})`}`,
        },
        {
          title: "Version",
          minor: true,
          cell: ({ node, voter }) => node.version || voter?.version || UNKNOWN,
        },
        {
          title: "Leads",
          numeric: true,
          minor: true,
          sortKey: ({ load }) => load?.leaderCount,
          cell: ({ load }) =>
            load ? `${count(load.leaderCount)} of ${count(load.replicaCount)}` : UNKNOWN,
        },
        {
          title: "Records in",
          numeric: true,
          minor: true,
          sortKey: ({ figures }) => figures?.traffic?.recordsInPerS,
          cell: ({ figures }) => rate(figures?.traffic?.recordsInPerS),
        },
        {
          title: "Logs",
          numeric: true,
          minor: true,
          sortKey: ({ figures }) => figures?.logBytes,
          cell: ({ figures }) => bytes(figures?.logBytes),
        },
        {
          title: "Disk",
          numeric: true,
          sortKey: ({ figures }) => figures?.diskFreeBytes,
          cell: ({ figures }) => <Disk usage={figures} />,
        },
      ]}
    />
  );
}
