import type { DescribeQuorumResponse, QuorumNode } from "@millstream/v1/metadata_service_pb";
import { count, counted } from "../text/numbers";
import { Badge } from "../ui/layout";
import { PageNotices } from "../ui/notices";
import { Table } from "../ui/table";

function tolerance({ nodes, leaderId }: DescribeQuorumResponse): string {
  if (leaderId === undefined) return "The quorum has no leader, so the metadata cannot change.";
  const spare = nodes.filter((node) => node.connected).length - Math.floor(nodes.length / 2) - 1;
  return spare > 0
    ? `The quorum can lose ${counted(spare, "voter")} and keep working.`
    : "The quorum cannot lose a voter without stopping.";
}

export function VersionNotices({ quorum }: { quorum?: DescribeQuorumResponse }) {
  return <PageNotices tone="info" texts={quorum?.metadataVersionHeldBackBy ?? []} />;
}

export function Quorum({ quorum }: { quorum: DescribeQuorumResponse }) {
  function role({ nodeId, connected }: QuorumNode) {
    if (nodeId === quorum.leaderId) return <span className="badge accent">Leader</span>;
    return connected ? <Badge tone="ok">Follower</Badge> : <Badge tone="bad">Not connected</Badge>;
  }
  return (
    <>
      <p className="muted">
        {tolerance(quorum)} Term {count(quorum.term)}, commit index {count(quorum.commitIndex)},
        metadata version {quorum.metadataVersion}.
      </p>
      <VersionNotices quorum={quorum} />
      <Table
        name="voters"
        rows={quorum.nodes}
        rowKey={(node) => node.nodeId}
        empty="The quorum has no voters."
        columns={[
          { title: "Voter", cell: (node) => <strong>{node.nodeId}</strong> },
          { title: "Role", cell: role },
          { title: "Address", minor: true, cell: (node) => node.address },
          { title: "Last index", numeric: true, cell: (node) => count(node.lastIndex) },
          { title: "Entries behind", numeric: true, cell: (node) => count(node.lag) },
        ]}
      />
    </>
  );
}
