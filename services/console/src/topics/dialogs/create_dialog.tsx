import { metadata, visible } from "../../api/clients";
import { href, navigate } from "../../route";
import { DAY_MS } from "../../text/times";
import { FormDialog } from "../../ui/dialog";
import { Input, pairsOf, Select, TextArea, textOf } from "../../ui/fields";

const RETENTIONS = [
  ["", "The cluster’s default"],
  [DAY_MS, "1 day"],
  [7 * DAY_MS, "7 days"],
  [30 * DAY_MS, "30 days"],
  [365 * DAY_MS, "1 year"],
  [-1, "No time limit"],
] as const;

async function create(form: FormData): Promise<string> {
  const name = textOf(form, "name").trim();
  const retention = textOf(form, "retention");
  await visible(
    metadata.createTopic({
      name,
      partitionCount: Number(textOf(form, "partitions")),
      replicationFactor: Number(textOf(form, "replicas")),
      configs: {
        ...(retention && { "retention.ms": retention }),
        ...Object.fromEntries(pairsOf(form, "settings")),
      },
    }),
  );
  navigate(href("topics", name));
  return `Created the topic ${name}.`;
}

export function CreateDialog({ onClose }: { onClose: () => void }) {
  const number = { type: "number", min: 1, max: 1_000_000, placeholder: "The cluster’s default" };
  return (
    <FormDialog title="Create a topic" action="Create the topic" submit={create} onClose={onClose}>
      <Input
        label="Name"
        name="name"
        required
        hint="Letters, digits, dots, hyphens and underscores, such as logs.shop."
      />
      <div className="field-row">
        <Input label="Partitions" name="partitions" {...number} />
        <Input label="Replication factor" name="replicas" {...number} />
      </div>
      <Select label="Keep records for" name="retention" options={RETENTIONS} />
      <TextArea
        label="Other settings"
        name="settings"
        rows={2}
        hint="One name=value on each line, such as cleanup.policy=compact."
      />
    </FormDialog>
  );
}
