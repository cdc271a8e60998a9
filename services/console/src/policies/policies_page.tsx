/** The policies of the topics that the user may see. */

import type { Policy, StoredPolicy } from "@millstream/v1/policy_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { Pencil, Plus, Trash2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { UserName } from "../access/user_name";
import { useMay } from "../api/permissions";
import { ALL_SPANS } from "../logs/model/spans";
import { href } from "../route";
import { escaped, oneLine } from "../text/escapes";
import { bytes, count, counted } from "../text/numbers";
import { ago } from "../text/times";
import { Button } from "../ui/button";
import { Badge, Card, Page } from "../ui/layout";
import { withCode } from "../ui/notices";
import { Loaded, Warnings } from "../ui/states";
import { type Column, Table } from "../ui/table";
import { DeleteDialog } from "./delete_dialog";
import { draftOf, NEW_DRAFT } from "./model/definition";
import { actionTitle, maskedValues } from "./model/effects";
import { PolicyDialog } from "./policy_dialog";
import { usePolicies } from "./queries";

type Row = StoredPolicy & { policy: Policy };

const TEXT_LENGTH_MAX = 300;
const COLUMNS: Column<Row>[] = [
  {
    title: "Name",
    cell: ({ policy: { name, topics, where }, risks }) => (
      <span className="described">
        <a
          className="name"
          href={href("logs", "", { topics: topics.join(","), q: where, ...ALL_SPANS })}
        >
          {name}
        </a>
        <small>
          {oneLine(where, TEXT_LENGTH_MAX) || "All lines"} in {escaped(topics.join(", "))}
        </small>
        {risks.map((risk) => (
          <small key={risk} className="policy-caveat">
            {withCode(`This policy ${risk}.`)}
          </small>
        ))}
      </span>
    ),
    sortKey: ({ policy }) => policy.name,
  },
  {
    title: "Action",
    cell: ({ policy }) => (
      <span className="described policy-action">
        <Badge tone={policy.action.case === "mask" ? "accent" : "warning"}>
          {actionTitle(policy)}
        </Badge>
        {policy.action.case === "mask" && (
          <small>{oneLine(maskedValues(policy.action.value).join(", "), TEXT_LENGTH_MAX)}</small>
        )}
      </span>
    ),
    sortKey: ({ policy }) => actionTitle(policy),
  },
  {
    title: "Lines",
    cell: ({ counts }) => (
      <span className="figure">
        {count(counts?.lines)}
        <small>{bytes(counts?.sizeBytes)}</small>
      </span>
    ),
    sortKey: ({ counts }) => counts?.lines,
    numeric: true,
  },
  {
    title: "Changed",
    cell: ({ updatedMs, updatedBy }) => (
      <span className="described">
        {ago(updatedMs)}
        <small>
          <UserName user={updatedBy.replace(/^User:/, "")} />
        </small>
      </span>
    ),
    sortKey: ({ updatedMs }) => updatedMs,
    minor: true,
  },
];

export function PoliciesPage() {
  const query = usePolicies();
  const [dialog, setDialog] = useState<ReactNode>();
  const close = () => setDialog(undefined);
  const actions: Column<Row> = {
    title: "Actions",
    cell: ({ policy, revision, editable }) =>
      editable && (
        <span className="policy-buttons">
          <Button
            kind="quiet"
            icon={Pencil}
            label={`Edit ${policy.name}`}
            onClick={() =>
              setDialog(
                <PolicyDialog
                  initial={draftOf(policy)}
                  isStored
                  revision={revision}
                  onClose={close}
                />,
              )
            }
          />
          <Button
            kind="quiet"
            icon={Trash2}
            label={`Delete ${policy.name}`}
            onClick={() =>
              setDialog(<DeleteDialog policy={policy} revision={revision} onClose={close} />)
            }
          />
        </span>
      ),
    numeric: true,
    untitled: true,
  };
  const create = useMay("anyTopic")(AclOperation.ALTER) && (
    <Button
      kind="primary"
      icon={Plus}
      onClick={() => setDialog(<PolicyDialog initial={NEW_DRAFT} onClose={close} />)}
    >
      Create a policy
    </Button>
  );
  return (
    <Page title="Policies" actions={create}>
      <Loaded query={query}>
        {({ policies, warnings }) => (
          <>
            <Warnings texts={warnings} />
            <Card
              title={counted(policies.length, "policy", "policies")}
              aside={
                policies.length > 0 && (
                  <span className="muted">Lines masked or removed since the brokers started</span>
                )
              }
            >
              <Table
                name="policies"
                columns={[...COLUMNS, actions]}
                rows={policies as Row[]}
                rowKey={({ policy }) => policy.name}
                empty="A policy masks secrets or drops noise before lines are stored, for every sender. The Usage page shows which lines fill the disk."
              />
            </Card>
          </>
        )}
      </Loaded>
      {dialog}
    </Page>
  );
}
