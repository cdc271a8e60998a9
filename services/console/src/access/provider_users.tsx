/** The users of the identity provider, with the groups that the cluster has stored for them. */

import type { ProviderUser } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { Trash2 } from "lucide-react";
import { useState } from "react";
import { security } from "../api/clients";
import { escaped } from "../text/escapes";
import { counted } from "../text/numbers";
import { dateTime } from "../text/times";
import { Button } from "../ui/button";
import { Badge, Card } from "../ui/layout";
import { Table, useFilter } from "../ui/table";
import { UserName, useDisplayName } from "./user_name";
import { DeleteDialog } from "./users";

const GROUPS_SHOWN = 5;

function groupsOf({ groups, expiresAtMs }: ProviderUser) {
  if (!expiresAtMs) return <Badge tone="warning">Suspended</Badge>;
  const names = groups.map((group) => <div key={group}>{escaped(group)}</div>);
  if (groups.length <= GROUPS_SHOWN) return groups.length ? names : "none";
  return (
    <details>
      <summary>{counted(groups.length, "group")}</summary>
      {names}
    </details>
  );
}

function expiry({ expiresAtMs }: ProviderUser) {
  if (!expiresAtMs) return "Needs a successful login";
  return expiresAtMs < Date.now() ? <Badge tone="warning">Expired</Badge> : dateTime(expiresAtMs);
}

export function ProviderUsers({ mayChange }: { mayChange: boolean }) {
  const [deleted, setDeleted] = useState<string>();
  const matches = useFilter();
  const displayName = useDisplayName();
  // The card of the users with a password shows this query's errors.
  const users = useQuery({
    queryKey: ["users"],
    queryFn: ({ signal }) => security.listUsers({}, { signal }),
  }).data?.providerUsers;
  if (!users?.length) return null;
  return (
    <Card title="Users of the identity provider">
      <Table
        name="provider users"
        rows={users.filter((user) =>
          [user.name, displayName(user.name), ...user.groups].some(matches),
        )}
        rowKey={(user) => user.name}
        empty="No user or user group matches the filter."
        columns={[
          {
            title: "User",
            sortKey: (user) => user.name,
            cell: (user) => (
              <strong>
                <UserName user={user.name} />
              </strong>
            ),
          },
          { title: "User groups", cell: groupsOf },
          {
            title: "Groups expire",
            minor: true,
            sortKey: (user) => user.expiresAtMs,
            cell: expiry,
          },
          {
            title: "Actions",
            untitled: true,
            numeric: true,
            cell: ({ name }) =>
              mayChange && (
                <Button
                  kind="quiet"
                  icon={Trash2}
                  label={`Delete ${name}`}
                  onClick={() => setDeleted(name)}
                />
              ),
          },
        ]}
      />
      {deleted && <DeleteDialog name={deleted} onClose={() => setDeleted(undefined)} />}
    </Card>
  );
}
