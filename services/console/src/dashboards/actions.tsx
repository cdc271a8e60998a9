/** The actions on a whole dashboard. */

import type { Dashboard } from "@millstream/v1/dashboard_service_pb";
import { Check, Copy, Pencil, Pin, Trash2 } from "lucide-react";
import { type Ref, useState } from "react";
import { dashboards } from "../api/clients";
import { SharingNote } from "../logs/bar/sharing_note";
import { ageMs } from "../logs/model/spec";
import { href, navigate } from "../route";
import { escaped } from "../text/escapes";
import { Button } from "../ui/button";
import { FormDialog } from "../ui/dialog";
import { Input, textOf } from "../ui/fields";
import { TITLE_LENGTH_MAX } from "./model/panel";
import { createDashboard, editDashboard } from "./queries";
import type { Scope } from "./use_round";

interface Props {
  dashboard: Dashboard;
  scope: Scope;
  isEditing: boolean;
  onEditing: (isEditing: boolean) => void;
  editButton: Ref<HTMLButtonElement>;
}

export function DashboardActions({ dashboard, scope, isEditing, onEditing, editButton }: Props) {
  const { name } = dashboard;
  const [dialog, setDialog] = useState<"copy" | "default" | "delete">();
  // The page keeps reloading the dashboard, but the user deletes the revision that they saw.
  const [revision, setRevision] = useState<bigint>();
  const close = () => setDialog(undefined);
  const isRelative = !scope.until && ageMs(scope.since);
  const opening = { filter: scope.query, since: isRelative ? scope.since : dashboard.since };

  async function copy(form: FormData) {
    const copied = textOf(form, "name").trim();
    await createDashboard({ name: copied, panels: dashboard.panels, ...opening });
    navigate(href("dashboards", copied));
    return `Created the dashboard ${copied}.`;
  }

  async function saveOpening() {
    await editDashboard(name, (newest) => Object.assign(newest, opening));
    return "Saved the default.";
  }

  function askToDelete() {
    setRevision(dashboard.revision);
    setDialog("delete");
  }

  async function remove() {
    await dashboards.deleteDashboard({ name, revision });
    navigate(href("dashboards"));
    return `Deleted the dashboard ${name}.`;
  }

  return (
    <>
      {isEditing ? (
        <>
          <Button icon={Pin} onClick={() => setDialog("default")}>
            Set default
          </Button>
          <Button icon={Trash2} onClick={askToDelete}>
            Delete
          </Button>
        </>
      ) : (
        <Button icon={Copy} onClick={() => setDialog("copy")}>
          Copy
        </Button>
      )}
      {dashboard.editable && (
        <Button
          ref={editButton}
          kind={isEditing ? "primary" : "plain"}
          icon={isEditing ? Check : Pencil}
          onClick={() => onEditing(!isEditing)}
        >
          {isEditing ? "Done" : "Edit"}
        </Button>
      )}
      {dialog === "copy" && (
        <FormDialog title={`Copy ${name}`} action="Create" submit={copy} onClose={close}>
          <Input label="Name of the copy" name="name" required maxLength={TITLE_LENGTH_MAX} />
          <SharingNote topics={dashboard.panels.flatMap(({ topics }) => topics)} />
        </FormDialog>
      )}
      {dialog === "default" && (
        <FormDialog title="Set the default" action="Save" submit={saveOpening} onClose={close}>
          <p>
            {escaped(name)} will open with the last {escaped(opening.since) || "hour"} and{" "}
            {opening.filter ? <code>{escaped(opening.filter)}</code> : "no filter"}.
          </p>
        </FormDialog>
      )}
      {dialog === "delete" && (
        <FormDialog
          title={`Delete ${name}`}
          action="Delete"
          confirm={name}
          submit={remove}
          onClose={close}
        >
          <p>The dashboard and its panels will be deleted for everyone. No logs are deleted.</p>
        </FormDialog>
      )}
    </>
  );
}
