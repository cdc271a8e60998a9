/** Creates or edits a policy, with a preview of its effect. */

import type { Policy } from "@millstream/v1/policy_service_pb";
import { useState } from "react";
import { policies } from "../api/clients";
import { revisionsOf } from "../api/revisions";
import { FormDialog } from "../ui/dialog";
import { Notice, withCode } from "../ui/notices";
import { type Draft, policyOf } from "./model/definition";
import { PolicyFields } from "./policy_fields";
import { Preview, usePreview } from "./preview";
import { SavedDialog } from "./saved_dialog";
import "../styles/policies.css";

interface Props {
  initial: Draft;
  /** The dialog replaces the stored policy of this name. */
  isStored?: boolean;
  revision?: bigint;
  onClose: () => void;
}

export function PolicyDialog({ initial, isStored = false, revision, onClose }: Props) {
  const [saved, setSaved] = useState<{ policy: Policy; warnings: string[] }>();
  const confirmation = (policy: Policy) =>
    `${isStored ? "Saved" : "Created"} the policy ${policy.name}`;

  async function save(policy: Policy) {
    const revisions = revisionsOf(policy.name, revision);
    const request = { policies: [policy], createOnly: !isStored, revisions };
    const { warnings } = await policies.applyPolicies(request);
    if (policy.action.case !== "mask" && !warnings.length) return `${confirmation(policy)}.`;
    setSaved({ policy, warnings });
    return undefined;
  }

  return saved ? (
    <SavedDialog title={confirmation(saved.policy)} {...saved} onClose={onClose} />
  ) : (
    <PolicyForm initial={initial} isStored={isStored} save={save} onClose={onClose} />
  );
}

interface FormProps extends Required<Omit<Props, "revision">> {
  save: (policy: Policy) => Promise<string | undefined>;
}

function PolicyForm({ initial, isStored, save, onClose }: FormProps) {
  const [draft, setDraft] = useState(initial);
  const policy = policyOf(draft);
  const preview = usePreview(policy, isStored);
  return (
    <FormDialog
      title={isStored ? `Edit ${initial.name}` : "Create a policy"}
      action={isStored ? "Save the policy" : "Create the policy"}
      size="wide"
      confirm={preview.risks.length && policy.name ? policy.name : undefined}
      disabled={preview.isAwaited}
      submit={() => save(policy)}
      onClose={onClose}
    >
      <PolicyFields
        draft={draft}
        isStored={isStored}
        onChange={(changes) => setDraft({ ...draft, ...changes })}
      />
      {preview.risks.length > 0 && (
        <Notice tone="warning">
          {preview.risks.map((risk) => (
            <p key={risk}>{withCode(`This policy ${risk}.`)}</p>
          ))}
          <p>
            Dropped lines are lost, and unmasked values are stored, so confirm the policy below.
          </p>
        </Notice>
      )}
      <Preview policy={policy} preview={preview} />
    </FormDialog>
  );
}
