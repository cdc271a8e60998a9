import { metadata, visible } from "../../api/clients";
import { counted } from "../../text/numbers";
import { FormDialog } from "../../ui/dialog";
import { Input, textOf } from "../../ui/fields";
import { Notice } from "../../ui/notices";
import type { TopicDialogProps } from "./props";

export function GrowDialog({ topic, onClose }: TopicDialogProps) {
  const current = topic.partitions.length;
  async function grow(form: FormData) {
    const partitionCount = Number(textOf(form, "partitions"));
    await visible(metadata.createPartitions({ topicId: topic.topicId, partitionCount }));
    return `${topic.name} now has ${counted(partitionCount, "partition")}.`;
  }
  return (
    <FormDialog
      title={`Add partitions to ${topic.name}`}
      action="Add the partitions"
      confirm={topic.name}
      submit={grow}
      onClose={onClose}
    >
      <Input
        label="New total"
        name="partitions"
        type="number"
        min={current + 1}
        max={1_000_000}
        required
        defaultValue={current + 1}
        hint={`The topic has ${counted(current, "partition")}.`}
      />
      <Notice tone="warning">
        Partitions cannot be removed. Most keys will map to another partition, so their new records
        may be read before their old ones.
      </Notice>
    </FormDialog>
  );
}
