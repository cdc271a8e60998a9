/** The users that have a password. */

import { ScramMechanism, type User } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { KeyRound, Plus, Trash2 } from "lucide-react";
import { useRef, useState } from "react";
import { security } from "../api/clients";
import { href } from "../route";
import { escaped } from "../text/escapes";
import { counted } from "../text/numbers";
import { Button } from "../ui/button";
import { FormDialog } from "../ui/dialog";
import { Input, textOf } from "../ui/fields";
import { Card } from "../ui/layout";
import { Loaded } from "../ui/states";
import { FilterBox, Table, useFilter } from "../ui/table";
import { ExistingGrants } from "./existing_grants";
import { GrantFields, grantedAcls } from "./grants";
import { AddressWarning } from "./local_name";

export function Users({ mayChange }: { mayChange: boolean }) {
  const [dialog, setDialog] = useState<{ kind: "create" | "password" | "delete"; name: string }>();
  const matches = useFilter();
  const query = useQuery({
    queryKey: ["users"],
    queryFn: ({ signal }) => security.listUsers({}, { signal }),
  });
  const close = () => setDialog(undefined);
  const controls = (
    <div className="actions">
      <FilterBox label="Filter by name" />
      {mayChange && (
        <Button kind="primary" icon={Plus} onClick={() => setDialog({ kind: "create", name: "" })}>
          Create a user
        </Button>
      )}
    </div>
  );
  const buttons = ({ name }: User) =>
    mayChange && (
      <>
        <Button
          kind="quiet"
          icon={KeyRound}
          label={`Change the password of ${name}`}
          onClick={() => setDialog({ kind: "password", name })}
        />
        <Button
          kind="quiet"
          icon={Trash2}
          label={`Delete ${name}`}
          onClick={() => setDialog({ kind: "delete", name })}
        />
      </>
    );
  const mechanisms = ({ credentials }: User) =>
    credentials
      .map(({ mechanism }) => `SCRAM-${ScramMechanism[mechanism]?.replace("_", "-")}`)
      .join(", ");
  return (
    <Card title="Users with a password" aside={controls}>
      <Loaded query={query}>
        {({ users }) => (
          <Table
            name="users"
            rows={users.filter((user) => matches(user.name))}
            rowKey={(user) => user.name}
            empty={
              users.length
                ? "No user matches the filter."
                : "No user has a password. People use passwords, and programs usually use tokens."
            }
            columns={[
              {
                title: "User",
                sortKey: (user) => user.name,
                cell: (user) => <strong>{escaped(user.name)}</strong>,
              },
              { title: "Mechanisms", minor: true, cell: mechanisms },
              {
                title: "Permissions",
                cell: (user) => (
                  <a href={href("access", "", { tab: "acls", filter: `User:${user.name}` })}>
                    Show ACLs
                  </a>
                ),
              },
              { title: "Actions", untitled: true, numeric: true, cell: buttons },
            ]}
          />
        )}
      </Loaded>
      {dialog?.kind === "create" && <CreateDialog onClose={close} />}
      {dialog?.kind === "password" && <PasswordDialog name={dialog.name} onClose={close} />}
      {dialog?.kind === "delete" && <DeleteDialog name={dialog.name} onClose={close} />}
    </Card>
  );
}

function PasswordFields() {
  const password = { type: "password", required: true, autoComplete: "new-password" };
  return (
    <div className="field-row">
      <Input label="Password" name="password" {...password} />
      <Input label="Repeat the password" name="repeated" {...password} />
    </div>
  );
}

function passwordOf(form: FormData): string {
  const password = textOf(form, "password");
  if (password !== textOf(form, "repeated")) throw new Error("The two passwords differ.");
  return password;
}

function CreateDialog({ onClose }: { onClose: () => void }) {
  // After a failure to add the ACLs, the form can be submitted again for the user that it created.
  const created = useRef("");
  const [typedName, setTypedName] = useState("");
  async function create(form: FormData) {
    const name = textOf(form, "name").trim();
    const acls = grantedAcls(form, name);
    const { users } = await security.listUsers({});
    if (name !== created.current && users.some((user) => user.name === name)) {
      throw new Error(`The user ${name} already exists.`);
    }
    await security.alterUser({ name, password: passwordOf(form) });
    created.current = name;
    if (acls.length) await security.createAcls({ acls });
    return `Created the user ${name}.`;
  }
  return (
    <FormDialog title="Create a user" action="Create the user" submit={create} onClose={onClose}>
      <Input
        label="Name"
        name="name"
        required
        onChange={(event) => setTypedName(event.target.value)}
      />
      <AddressWarning name={typedName} />
      <ExistingGrants name={typedName} />
      <PasswordFields />
      <GrantFields />
    </FormDialog>
  );
}

function PasswordDialog({ name, onClose }: { name: string; onClose: () => void }) {
  async function change(form: FormData) {
    await security.alterUser({ name, password: passwordOf(form) });
    return `Changed the password of ${name}.`;
  }
  return (
    <FormDialog
      title={`Change the password of ${name}`}
      action="Change the password"
      confirm={name}
      submit={change}
      onClose={onClose}
    >
      <p>Clients that use the old password lose access within seconds.</p>
      <PasswordFields />
    </FormDialog>
  );
}

export function DeleteDialog({ name, onClose }: { name: string; onClose: () => void }) {
  async function remove() {
    const { revokedTokenIds, deletedAcls } = await security.deleteUser({ name });
    const tokens = counted(revokedTokenIds.length, "token");
    return `Deleted the user ${name}, with ${tokens} and ${counted(deletedAcls.length, "grant")}.`;
  }
  return (
    <FormDialog
      title={`Delete ${name}`}
      action="Delete the user"
      confirm={name}
      submit={remove}
      onClose={onClose}
    >
      <p>
        This deletes the user’s password, tokens, sessions, stored groups and grants. The user’s
        alert rules fail until an administrator adopts them. Denials and quotas remain.
      </p>
    </FormDialog>
  );
}
