/** The rules that allow or deny operations. */

import {
  type Acl,
  AclOperation,
  AclPatternType,
  AclPermission,
  AclResourceType,
} from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { Plus, Trash2 } from "lucide-react";
import { useState } from "react";
import { security } from "../api/clients";
import { escaped } from "../text/escapes";
import { Button } from "../ui/button";
import { FormDialog } from "../ui/dialog";
import { Input, Select, textOf } from "../ui/fields";
import { Badge, Card } from "../ui/layout";
import { PHONE_WIDTH, useIsNarrow } from "../ui/screen";
import { Loaded } from "../ui/states";
import { FilterBox, Table, useFilter } from "../ui/table";
import { resourceOf } from "./grants";
import { UserName, useDisplayName } from "./user_name";

const { READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS, ALL } =
  AclOperation;
const OPERATIONS = new Map([
  [
    AclResourceType.TOPIC,
    [READ, WRITE, CREATE, DESCRIBE, ALTER, DELETE, DESCRIBE_CONFIGS, ALTER_CONFIGS, ALL],
  ],
  [AclResourceType.GROUP, [READ, DESCRIBE, DELETE, ALL]],
  [AclResourceType.TRANSACTIONAL_ID, [WRITE, DESCRIBE, ALL]],
  [AclResourceType.CLUSTER, [DESCRIBE, CREATE, ALTER, DESCRIBE_CONFIGS, ALTER_CONFIGS, ALL]],
]);

const typeName = (type: AclResourceType) =>
  AclResourceType[type]?.toLowerCase().replace("_", " ") ?? "";
const typeLabel = (type: AclResourceType) =>
  type === AclResourceType.GROUP ? "consumer group" : typeName(type);
export const operationName = (acl: Acl) => AclOperation[acl.operation] ?? "";
const userOf = (acl: Acl) => acl.principal.replace(/^(User|Group):/, "");

export function resourceName(acl: Acl): string {
  if (acl.resourceType === AclResourceType.CLUSTER) return "the cluster";
  return escaped(
    `${typeName(acl.resourceType)} ${acl.resourceName}${acl.patternType === AclPatternType.PREFIXED ? "*" : ""}`,
  );
}

export function Acls({ mayChange }: { mayChange: boolean }) {
  const isPhone = useIsNarrow(PHONE_WIDTH);
  const [isAdding, setIsAdding] = useState(false);
  const [deleted, setDeleted] = useState<Acl>();
  const matches = useFilter();
  const displayName = useDisplayName();
  const query = useQuery({
    queryKey: ["acls"],
    queryFn: ({ signal }) => security.listAcls({}, { signal }),
  });
  const controls = (
    <div className="actions">
      <FilterBox label="Filter by user or resource" />
      {mayChange && (
        <Button kind="primary" icon={Plus} onClick={() => setIsAdding(true)}>
          Add an ACL
        </Button>
      )}
    </div>
  );
  return (
    <Card title="ACLs" aside={controls}>
      <Loaded query={query}>
        {({ acls }) => (
          <Table
            name="acls"
            rows={acls.filter((acl) =>
              [acl.principal, displayName(acl.principal), resourceName(acl)].some(matches),
            )}
            rowKey={(acl) => JSON.stringify(acl)}
            empty={
              acls.length
                ? "No ACL matches the filter."
                : "There are no ACLs. Where they are enforced, only super users have access."
            }
            columns={[
              {
                title: "Principal",
                sortKey: (acl) => acl.principal,
                cell: (acl) => (
                  <strong>
                    <UserName user={acl.principal} />
                  </strong>
                ),
              },
              {
                title: "Effect",
                sortKey: (acl) => acl.permission,
                cell: (acl) =>
                  acl.permission === AclPermission.DENY ? (
                    <Badge tone="bad">Deny</Badge>
                  ) : (
                    <Badge tone="ok">Allow</Badge>
                  ),
              },
              { title: "Operation", minor: true, sortKey: operationName, cell: operationName },
              {
                title: "Resource",
                sortKey: resourceName,
                cell: (acl) => (
                  <span className="wrap">
                    {isPhone && `${operationName(acl)} on `}
                    {resourceName(acl)}
                  </span>
                ),
              },
              {
                title: "From",
                minor: true,
                cell: (acl) => (acl.host === "*" ? "any address" : acl.host),
              },
              {
                title: "Actions",
                untitled: true,
                numeric: true,
                cell: (acl) =>
                  mayChange && (
                    <Button
                      kind="quiet"
                      icon={Trash2}
                      label={`Delete the ACL of ${userOf(acl)} for ${operationName(acl)} on ${resourceName(acl)}`}
                      onClick={() => setDeleted(acl)}
                    />
                  ),
              },
            ]}
          />
        )}
      </Loaded>
      {isAdding && <AddDialog onClose={() => setIsAdding(false)} />}
      {deleted && <DeleteDialog acl={deleted} onClose={() => setDeleted(undefined)} />}
    </Card>
  );
}

function AddDialog({ onClose }: { onClose: () => void }) {
  const [resourceType, setResourceType] = useState(AclResourceType.TOPIC);
  const [kind, setKind] = useState("User");
  async function add(form: FormData) {
    const name = textOf(form, "user").trim();
    const resource = textOf(form, "resource").trim();
    // The cluster accepts such ids, because Kafka's clients may use any text.
    if (resourceType !== AclResourceType.TOPIC && resource.includes(",")) {
      throw new Error(`Add one ACL for each ${typeLabel(resourceType)}.`);
    }
    if (name.length > 1 && name.endsWith("*") && name !== "User:*") {
      throw new Error(`${name} cannot be a pattern. Enter one name, or * for all users.`);
    }
    const acl = {
      principal: /^(User|Group):/.test(name) ? name : `${kind}:${name}`,
      permission: Number(textOf(form, "permission")),
      operation: Number(textOf(form, "operation")),
      host: textOf(form, "host").trim(),
      resourceType,
      ...resourceOf(resource),
    };
    const { created } = await security.createAcls({ acls: [acl] });
    return created.length ? "Added the ACL." : "This ACL already exists.";
  }
  return (
    <FormDialog title="Add an ACL" action="Add the ACL" submit={add} onClose={onClose}>
      <div className="field-row">
        <Select
          label="Applies to"
          value={kind}
          onChange={(event) => setKind(event.target.value)}
          options={[
            ["User", "a user"],
            ["Group", "a user group"],
          ]}
        />
        <Input
          label={kind === "User" ? "User" : "User group"}
          name="user"
          required
          hint={
            kind === "User"
              ? "* stands for everyone, including clients without credentials."
              : "The name or ID of the group, exactly as the identity provider sends it."
          }
        />
      </div>
      <div className="field-row">
        <Select
          label="Resource type"
          value={resourceType}
          onChange={(event) => setResourceType(Number(event.target.value))}
          options={[...OPERATIONS.keys()].map((type) => [type, typeLabel(type)])}
        />
        <Input
          label="Resource name"
          name="resource"
          required
          disabled={resourceType === AclResourceType.CLUSTER}
          hint={
            resourceType === AclResourceType.TOPIC
              ? "A name, a prefix followed by *, or @logs for all log topics."
              : "A name, or a prefix followed by *."
          }
        />
      </div>
      <div className="field-row">
        <Select
          label="Effect"
          name="permission"
          options={[
            [AclPermission.ALLOW, "Allow"],
            [AclPermission.DENY, "Deny"],
          ]}
          hint="A denial overrides every other ACL."
        />
        <Select
          key={resourceType}
          label="Operation"
          name="operation"
          options={
            OPERATIONS.get(resourceType)?.map((operation) => [
              operation,
              AclOperation[operation],
            ]) ?? []
          }
        />
      </div>
      <Input label="Client IP address" name="host" placeholder="Any address" />
    </FormDialog>
  );
}

function DeleteDialog({ acl, onClose }: { acl: Acl; onClose: () => void }) {
  async function remove() {
    await security.deleteAcls({ filters: [acl] });
    return "Deleted the ACL.";
  }
  return (
    <FormDialog
      title="Delete an ACL"
      action="Delete the ACL"
      confirm={userOf(acl)}
      submit={remove}
      onClose={onClose}
    >
      <p>
        This ACL {acl.permission === AclPermission.DENY ? "denies" : "allows"} {operationName(acl)}{" "}
        on {resourceName(acl)} for {escaped(acl.principal)}. The change also applies to open
        connections.
      </p>
    </FormDialog>
  );
}
