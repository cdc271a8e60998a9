/** Reports the problems of topics. */

import type { TopicUsage } from "@millstream/v1/monitoring_service_pb";
import { listed } from "../text/numbers";
import { Badge } from "../ui/layout";
import { Notice } from "../ui/notices";
import { UploadBadge } from "./tiers";

/** Explains `recordCount`, which is the length of the partitions' offset ranges. */
export const OFFSETS_HINT =
  "Offsets also count transaction markers and aborted or compacted records, so consumers may read fewer records.";

export function TopicBadge({ topic }: { topic: TopicUsage }) {
  if (topic.offlinePartitionCount)
    return <Badge tone="bad">{topic.offlinePartitionCount} offline</Badge>;
  if (topic.underReplicatedPartitionCount) {
    return <Badge tone="warning">{topic.underReplicatedPartitionCount} under-replicated</Badge>;
  }
  if (topic.archive) return <UploadBadge archive={topic.archive} />;
  return topic.internal && <Badge tone="neutral">internal</Badge>;
}

export function MissingBrokers({ ids }: { ids: number[] }) {
  if (!ids.length) return null;
  return (
    <Notice tone="warning">
      {ids.length > 1 ? `Brokers ${listed(ids)} do` : `Broker ${ids[0]} does`} not respond, so
      offset counts, sizes and rates may be too low.
    </Notice>
  );
}
