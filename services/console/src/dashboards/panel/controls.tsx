/** The buttons that rename, move and remove a panel. */

import { useMutation } from "@tanstack/react-query";
import { ArrowDown, ArrowUp, Pencil, Trash2 } from "lucide-react";
import { useState } from "react";
import { failureOf } from "../../api/failure";
import { escaped } from "../../text/escapes";
import { Button } from "../../ui/button";
import { Dialog, FormDialog } from "../../ui/dialog";
import { Input, textOf } from "../../ui/fields";
import { Notice, withCode } from "../../ui/notices";
import { toast } from "../../ui/toasts";
import { TITLE_LENGTH_MAX } from "../model/panel";
import { replacePanel } from "../queries";

interface Props {
  dashboard: string;
  panelKey: string;
  title: string;
  isFirst: boolean;
  isLast: boolean;
  /** Called when a change replaces these buttons, which had the focus. */
  onReplaced: () => void;
}

export function PanelControls({ dashboard, panelKey, title, ...props }: Props) {
  const [dialog, setDialog] = useState<"rename" | "remove">();
  const close = () => setDialog(undefined);
  const shown = escaped(title);
  const move = useMutation({
    // Quick moves take effect one after the other.
    scope: { id: dashboard },
    mutationFn: (step: number) =>
      replacePanel(dashboard, panelKey, (others, panel, at) =>
        others.splice(Math.max(0, at + step), 0, panel),
      ),
    onSuccess: (_, step) => toast(`Moved ${shown} ${step < 0 ? "up" : "down"}.`),
  });

  async function rename(form: FormData) {
    const renamed = textOf(form, "title").trim();
    await replacePanel(dashboard, panelKey, (others, panel, at) =>
      others.splice(at, 0, { ...panel, title: renamed }),
    );
    props.onReplaced();
    return `Renamed the panel to ${renamed}.`;
  }

  async function remove() {
    await replacePanel(dashboard, panelKey, () => {});
    props.onReplaced();
    return `Removed the panel ${title}.`;
  }

  // A disabled button would lose the focus when its panel reaches the end.
  const mover = (step: number, isAtEnd: boolean) => (
    <Button
      kind="quiet"
      icon={step < 0 ? ArrowUp : ArrowDown}
      label={`Move ${shown} ${step < 0 ? "up" : "down"}`}
      aria-disabled={isAtEnd}
      onClick={() => isAtEnd || move.mutate(step)}
    />
  );
  return (
    <>
      <Button
        kind="quiet"
        icon={Pencil}
        label={`Rename ${shown}`}
        onClick={() => setDialog("rename")}
      />
      {mover(-1, props.isFirst)}
      {mover(1, props.isLast)}
      <Button
        kind="quiet"
        icon={Trash2}
        label={`Remove ${shown}`}
        onClick={() => setDialog("remove")}
      />
      {dialog === "rename" && (
        <FormDialog title="Rename the panel" action="Rename" submit={rename} onClose={close}>
          <Input
            label="Title"
            name="title"
            required
            maxLength={TITLE_LENGTH_MAX}
            defaultValue={title}
          />
        </FormDialog>
      )}
      {dialog === "remove" && (
        <FormDialog title="Remove the panel" action="Remove" submit={remove} onClose={close}>
          <p>{shown} will be removed from this dashboard for everyone.</p>
        </FormDialog>
      )}
      {move.error && (
        <Dialog title="Moving the panel failed" onClose={move.reset}>
          <Notice tone="bad">{withCode(failureOf(move.error).message)}</Notice>
        </Dialog>
      )}
    </>
  );
}
