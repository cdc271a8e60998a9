/** The receivers of notifications. Only administrators change them, and no user sees their URLs. */

import { AlertDestinationKind } from "@millstream/v1/alert_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { Pencil, Plus, Send, Trash2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { alerts } from "../api/clients";
import { useMay } from "../api/permissions";
import { revisionsOf } from "../api/revisions";
import { counted } from "../text/numbers";
import { Button } from "../ui/button";
import { FormDialog } from "../ui/dialog";
import { Input, textOf } from "../ui/fields";
import { Card, Links } from "../ui/layout";
import { Loaded } from "../ui/states";
import { type Column, Table } from "../ui/table";
import { DestinationFields, destinationOf, KIND_TITLES } from "./destination_fields";
import { type StoredDestination, useAlerts, useDestinations } from "./queries";

interface DialogProps {
  destination: StoredDestination;
  onClose: () => void;
}

const ACTIONS = [
  { verb: "Test", icon: Send, Dialog: TestDialog },
  { verb: "Edit", icon: Pencil, Dialog: EditDialog },
  { verb: "Delete", icon: Trash2, Dialog: DeleteDialog },
];

export function Destinations() {
  const mayChange = useMay("cluster")(AclOperation.ALTER);
  const rules = useAlerts().data?.map(({ rule }) => rule);
  const [dialog, setDialog] = useState<ReactNode>();
  const close = () => setDialog(undefined);
  const columns: Column<StoredDestination>[] = [
    { title: "Name", cell: ({ name }) => <b className="wrap">{name}</b> },
    { title: "Kind", cell: ({ kind }) => KIND_TITLES[kind] },
    {
      title: "Rules",
      cell: ({ name }) =>
        rules && (
          <Links
            page="alerts"
            names={rules
              .filter((rule) => rule.destinations.includes(name))
              .map((rule) => rule.name)}
          />
        ),
      minor: true,
    },
  ];
  const actions: Column<StoredDestination> = {
    title: "Actions",
    cell: (destination) =>
      ACTIONS.map(({ verb, icon, Dialog }) => (
        <Button
          key={verb}
          kind="quiet"
          icon={icon}
          label={`${verb} ${destination.name}`}
          onClick={() => setDialog(<Dialog destination={destination} onClose={close} />)}
        />
      )),
    numeric: true,
    untitled: true,
  };
  const aside = mayChange ? (
    <Button icon={Plus} onClick={() => setDialog(<EditDialog onClose={close} />)}>
      Add a destination
    </Button>
  ) : (
    <span className="muted">Only administrators can change destinations.</span>
  );
  return (
    <Loaded query={useDestinations()}>
      {(destinations) => (
        <Card title={counted(destinations.length, "destination")} aside={aside}>
          <Table
            name="destinations"
            columns={mayChange ? [...columns, actions] : columns}
            rows={destinations}
            rowKey={({ name }) => name}
            empty="Rules can notify a chat, an e-mail address, PagerDuty, Prometheus’ Alertmanager or any webhook."
          />
          {dialog}
        </Card>
      )}
    </Loaded>
  );
}

function EditDialog({
  destination,
  onClose,
}: {
  destination?: StoredDestination;
  onClose: () => void;
}) {
  async function save(form: FormData) {
    const name = destination?.name ?? textOf(form, "name");
    await alerts.applyAlerts({
      destinations: [{ name, ...destinationOf(form) }],
      createOnly: !destination,
      destinationRevisions: revisionsOf(name, destination?.revision),
    });
    return `Saved the destination ${name}.`;
  }
  return (
    <FormDialog
      title={destination ? `Edit ${destination.name}` : "Add a destination"}
      action="Save the destination"
      submit={save}
      onClose={onClose}
    >
      {!destination && <Input label="Name" name="name" placeholder="on-call" required />}
      <DestinationFields stored={destination} />
    </FormDialog>
  );
}

function TestDialog({ destination: { name, kind }, onClose }: DialogProps) {
  async function send() {
    const { error } = await alerts.testAlertDestination({ name });
    if (error) throw new Error(`The notification was not delivered: ${error}`);
    return `The destination ${name} accepted the notification.`;
  }
  return (
    <FormDialog title={`Test ${name}`} action="Send a test" submit={send} onClose={onClose}>
      <p>
        This sends a real notification for the rule <code>millstream-test</code>.
        {kind === AlertDestinationKind.ALERTMANAGER && " Alertmanager may page the person on call."}
        {kind === AlertDestinationKind.PAGERDUTY && " PagerDuty may page the person on call."}
      </p>
    </FormDialog>
  );
}

function DeleteDialog({ destination: { name, revision }, onClose }: DialogProps) {
  async function remove() {
    await alerts.deleteAlertDestination({ name, revision });
    return `Deleted the destination ${name}.`;
  }
  return (
    <FormDialog
      title={`Delete ${name}`}
      action="Delete the destination"
      confirm={name}
      submit={remove}
      onClose={onClose}
    >
      <p>This deletes the destination’s URL and its pending notifications.</p>
    </FormDialog>
  );
}
