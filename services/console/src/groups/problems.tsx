/** The notices on the page of a group, about its stuck partition and its unread records. */

import {
  ConsumptionStatus,
  type GroupLag,
  type PartitionLag,
} from "@millstream/v1/group_coordinator_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { useMayOn } from "../api/permissions";
import { counted, duration, sampledDuration } from "../text/numbers";
import { Notice } from "../ui/notices";
import { nearDeletionMs } from "./retention";
import { waitingRecordHref } from "./status";

export function Problems({ lag }: { lag: GroupLag }) {
  const { worstPartition, deletedRecords } = lag;
  const deletionInMs = nearDeletionMs([...lag.partitions, ...lag.uncommittedPartitions]);
  const unknown = lag.uncommittedPartitions.filter((one) => one.possibleLagRecords);
  return (
    <>
      {worstPartition?.status === ConsumptionStatus.STUCK && <Stuck lag={worstPartition} />}
      {unknown.length > 0 && (
        <Notice tone="info">
          The group has committed no offset in {counted(unknown.length, "partition")}, so its
          position is unknown. If its consumers start at the earliest offset, all records there are
          waiting.
        </Notice>
      )}
      {deletedRecords > 0 && (
        <Notice tone="warning">
          {counted(deletedRecords, "record")} left the log before the group had read them.
        </Notice>
      )}
      {deletionInMs !== undefined && (
        <Notice tone="warning">
          Retention may delete unread records{" "}
          {deletionInMs ? `in ${duration(deletionInMs)}` : "at any time"}.
        </Notice>
      )}
    </>
  );
}

function Stuck({ lag }: { lag: PartitionLag }) {
  const mayRead = useMayOn("topics", lag.topic)(AclOperation.READ);
  return (
    <Notice tone="bad">
      The group is stuck in{" "}
      <code>
        {lag.topic}:{lag.partition}
      </code>
      , where a record has waited for {sampledDuration(lag.lagMs)}.{" "}
      {mayRead && <a href={waitingRecordHref(lag)}>Show the first uncommitted record</a>}
    </Notice>
  );
}
