/** Mutes, unmutes and deletes a rule. */

import { alerts } from "../../api/clients";
import { href, navigate } from "../../route";
import { dateTime } from "../../text/times";
import { FormDialog } from "../../ui/dialog";
import { Input, textOf } from "../../ui/fields";
import { parseDuration } from "../wording";

interface Props {
  name: string;
  revision?: bigint;
  onClose: () => void;
}

export function MuteDialog({ name, revision, onClose }: Props) {
  async function mute(form: FormData) {
    const durationMs = parseDuration(textOf(form, "duration"), "Mute for");
    const reason = textOf(form, "reason");
    const { mutedUntilMs } = await alerts.muteAlertRule({ name, revision, durationMs, reason });
    return `Muted ${name} until ${dateTime(mutedUntilMs)}.`;
  }
  return (
    <FormDialog title={`Mute ${name}`} action="Mute the rule" submit={mute} onClose={onClose}>
      <p>A muted rule is still evaluated, but does not notify when it fires.</p>
      <Input
        label="Mute for"
        name="duration"
        defaultValue="1h"
        hint="Such as 30m, 2h or 7d"
        required
      />
      <Input label="Reason" name="reason" placeholder="Optional" />
    </FormDialog>
  );
}

export function UnmuteDialog({ name, revision, onClose }: Props) {
  async function unmute() {
    await alerts.muteAlertRule({ name, revision, durationMs: 0n });
    return `Unmuted ${name}.`;
  }
  return (
    <FormDialog title={`Unmute ${name}`} action="Unmute the rule" submit={unmute} onClose={onClose}>
      <p>The rule will send notifications again.</p>
    </FormDialog>
  );
}

export function DeleteDialog({ name, revision, onClose }: Props) {
  async function remove() {
    await alerts.deleteAlertRule({ name, revision });
    navigate(href("alerts"));
    return `Deleted the rule ${name}.`;
  }
  return (
    <FormDialog
      title={`Delete ${name}`}
      action="Delete the rule"
      confirm={name}
      submit={remove}
      onClose={onClose}
    >
      <p>This deletes the rule, and cannot be undone. Its history stays.</p>
    </FormDialog>
  );
}
