/** Says how the consumers of a partition get to its new offset. */

import type { ResetPartitionResponse } from "@millstream/v1/group_coordinator_service_pb";
import { listed } from "../text/numbers";
import { memberName } from "./group_tables";

export function Fencing({ reset }: { reset: ResetPartitionResponse }) {
  const names = reset.fencedMembers.map(memberName);
  return (
    <p className="muted">
      {names.length
        ? `The member ${listed(names)} has to give up the partition, and continues at the new offset. If it hangs and no longer polls, restart it.`
        : "No member owns the partition now. If a consumer reads it with a manual assignment, restart that consumer."}
    </p>
  );
}
