/** Modal dialogs. A dialog is open for as long as it is rendered. */

import { useMutation, useQueryClient } from "@tanstack/react-query";
import { X } from "lucide-react";
import { type ReactNode, useId, useLayoutEffect, useRef, useState } from "react";
import { failureOf } from "../api/failure";
import { escaped } from "../text/escapes";
import { Button } from "./button";
import { Notice, NoticeScope, SharedNotices, withCode } from "./notices";
import { toast } from "./toasts";

interface Props {
  title: string;
  onClose: () => void;
  size?: "wide" | "full";
  children: ReactNode;
}

export function Dialog({ title, onClose, size, children }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    dialog?.querySelector<HTMLElement>("input:not([type=search]), select, textarea")?.focus();
    // Closing returns the focus to the control that opened the dialog.
    return () => dialog?.close();
  }, []);
  return (
    <dialog ref={element} className={size} aria-labelledby={titleId} onClose={onClose}>
      <header>
        <h2 id={titleId}>{escaped(title)}</h2>
        <Button kind="quiet" icon={X} label="Close" onClick={onClose} />
      </header>
      <NoticeScope>
        <SharedNotices />
        {children}
      </NoticeScope>
    </dialog>
  );
}

interface FormProps extends Props {
  /** The text of the button. */
  action: string;
  /** Makes the change, and returns a confirmation. Without one, the dialog stays open. */
  submit: (form: FormData) => Promise<string | undefined>;
  /** For a destructive change: the name that the user must type again. */
  confirm?: string;
  disabled?: boolean;
}

/** A dialog that changes the cluster, and then reloads the data on the page. */
export function FormDialog({ action, submit, confirm, disabled, children, ...dialog }: FormProps) {
  const queries = useQueryClient();
  const [typed, setTyped] = useState("");
  const change = useMutation({
    mutationFn: submit,
    onSuccess(confirmation) {
      if (!confirmation) return;
      toast(escaped(confirmation));
      dialog.onClose();
    },
    // A preview may change after a failure, so the user must confirm it again.
    onError: () => setTyped(""),
    onSettled: () => void queries.invalidateQueries(),
  });
  const failure = change.error && failureOf(change.error);
  const footer = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    // In a long form, the failure above the buttons may be out of view.
    if (change.error) footer.current?.scrollIntoView({ block: "nearest" });
  }, [change.error]);
  const isConfirmed = confirm === undefined || typed.trim() === escaped(confirm).trim();
  return (
    <Dialog {...dialog}>
      <form
        className="form"
        onChange={() => {
          // An edit outdates a rejection, but not the warning that a change may have taken effect.
          if (failure && !failure.indeterminate) change.reset();
        }}
        onSubmit={(event) => {
          event.preventDefault();
          change.mutate(new FormData(event.currentTarget));
        }}
      >
        {children}
        {confirm !== undefined && (
          <label className="field">
            <span>
              Type <code>{escaped(confirm)}</code> to confirm
            </span>
            <input
              value={typed}
              autoComplete="off"
              spellCheck={false}
              onChange={(event) => setTyped(event.target.value)}
            />
          </label>
        )}
        {failure && (
          <Notice tone="bad">
            {withCode(failure.message)}
            {failure.indeterminate && " The change may have taken effect."}
            {failure.reason === "VERSION_CONFLICT" &&
              !failure.retriable &&
              " Copy any input that you need, and close this dialog to see the current state."}
          </Notice>
        )}
        <footer ref={footer}>
          <Button onClick={dialog.onClose}>Cancel</Button>
          <Button
            type="submit"
            kind={confirm === undefined ? "primary" : "danger"}
            disabled={disabled || !isConfirmed || change.isPending}
          >
            {change.isPending ? "Working…" : action}
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}
