/** The two tiers of a topic: the brokers' disks and the archive. */

import {
  ArchiveState,
  type ArchiveUsage,
  type TopicUsage,
} from "@millstream/v1/monitoring_service_pb";
import { sentence } from "../api/failure";
import { bytes, counted, duration, UNKNOWN } from "../text/numbers";
import { Badge, Stat, type Tone } from "../ui/layout";
import { Notice, withCode } from "../ui/notices";
import type { Column } from "../ui/table";

const UNUSUAL: Partial<Record<ArchiveState, { text: string; tone: Tone }>> = {
  [ArchiveState.PAUSED]: { text: "uploads paused", tone: "neutral" },
  [ArchiveState.BEHIND]: { text: "uploads behind", tone: "warning" },
  [ArchiveState.STOPPED]: { text: "uploads stopped", tone: "bad" },
};

function uploadLag(archive: ArchiveUsage | undefined): string {
  if (archive?.lagMs === undefined) return UNKNOWN;
  return archive.backlogBytes ? duration(archive.lagMs) : "none";
}

export function archiveColumns<Row>(
  archiveOf: (row: Row) => ArchiveUsage | undefined,
): Column<Row>[] {
  const size = (row: Row) => archiveOf(row)?.sizeBytes;
  return [
    {
      title: "Archived",
      numeric: true,
      minor: true,
      sortKey: size,
      cell: (row) => bytes(size(row)),
    },
    {
      title: "Upload lag",
      numeric: true,
      minor: true,
      sortKey: (row) => archiveOf(row)?.lagMs,
      cell: (row) => uploadLag(archiveOf(row)),
    },
  ];
}

export function UploadBadge({ archive }: { archive: ArchiveUsage }) {
  const state = UNUSUAL[archive.state];
  return state && <Badge tone={state.tone}>{state.text}</Badge>;
}

export function UploadProblem({ usage: { archive } }: { usage: TopicUsage }) {
  if (!archive?.problem) return null;
  return <Notice tone="warning">{withCode(sentence(archive.problem))}</Notice>;
}

export function ArchiveSize({ archive }: { archive: ArchiveUsage }) {
  return (
    <Stat
      name="In the archive"
      value={bytes(archive.sizeBytes)}
      note={counted(archive.recordCount, "offset")}
    />
  );
}

export function UploadLag({ archive }: { archive: ArchiveUsage }) {
  return (
    <Stat
      name="Upload lag"
      value={uploadLag(archive)}
      tone={UNUSUAL[archive.state]?.tone}
      note={archive.backlogBytes !== undefined && `${bytes(archive.backlogBytes)} to archive`}
    />
  );
}
