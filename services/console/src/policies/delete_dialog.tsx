/** Deletes a policy. */

import type { Policy } from "@millstream/v1/policy_service_pb";
import { policies } from "../api/clients";
import { FormDialog } from "../ui/dialog";

interface Props {
  policy: Policy;
  revision: bigint;
  onClose: () => void;
}

export function DeleteDialog({ policy, revision, onClose }: Props) {
  const { name, action } = policy;
  async function remove() {
    await policies.deletePolicy({ name, revision });
    return `Deleted the policy ${name}.`;
  }
  return (
    <FormDialog
      title={`Delete ${name}`}
      action="Delete the policy"
      confirm={name}
      submit={remove}
      onClose={onClose}
    >
      {action.case === "mask" ? (
        <p>
          New lines will be stored with the values that this policy masks.
          {action.value.hash && " Its key is deleted too, so you can no longer compute its hashes."}
        </p>
      ) : (
        <p>New lines will be stored again. The lines that this policy has removed do not return.</p>
      )}
    </FormDialog>
  );
}
