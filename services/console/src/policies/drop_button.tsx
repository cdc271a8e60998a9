/** Offers to drop the lines of a row, such as a pattern. */

import { AclOperation } from "@millstream/v1/security_service_pb";
import { Trash2 } from "lucide-react";
import { useMay } from "../api/permissions";
import { Button } from "../ui/button";

export function DropButton({ onClick }: { onClick: () => void }) {
  return (
    useMay("anyTopic")(AclOperation.ALTER) && (
      <Button kind="quiet" icon={Trash2} label="Drop lines like this" onClick={onClick} />
    )
  );
}
