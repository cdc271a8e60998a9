import { broker } from "../../api/clients";
import { FormDialog } from "../../ui/dialog";
import { Input, pairsOf, TextArea, textOf } from "../../ui/fields";
import type { TopicDialogProps } from "./props";

export function SendDialog({ topic, onClose }: TopicDialogProps) {
  async function send(form: FormData) {
    const [key, partition] = [textOf(form, "key"), textOf(form, "partition")];
    const { records } = await broker.publish({
      topic: topic.name,
      partition: partition ? Number(partition) : undefined,
      records: [
        {
          keyForm: key ? { case: "keyText", value: key } : undefined,
          valueForm: { case: "valueText", value: textOf(form, "value") },
          headers: pairsOf(form, "headers").map(([name, value]) => ({
            name,
            value: new TextEncoder().encode(value),
          })),
        },
      ],
    });
    return `Stored the record at offset ${records[0]?.offset} of partition ${records[0]?.partition}.`;
  }
  return (
    <FormDialog
      title={`Send a record to ${topic.name}`}
      action="Send"
      submit={send}
      onClose={onClose}
    >
      <TextArea
        label="Value"
        name="value"
        rows={6}
        placeholder='{"level": "INFO", "message": "hello"}'
      />
      <div className="field-row">
        <Input label="Key" name="key" placeholder="None" />
        <Input
          label="Partition"
          name="partition"
          type="number"
          min={0}
          max={topic.partitions.length - 1}
          placeholder="Chosen by the key"
        />
      </div>
      <TextArea label="Headers" name="headers" rows={2} hint="One name=value on each line." />
    </FormDialog>
  );
}
