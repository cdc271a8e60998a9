import { metadata, visible } from "../../api/clients";
import { href, navigate } from "../../route";
import { bytes, counted } from "../../text/numbers";
import { FormDialog } from "../../ui/dialog";
import { Notice } from "../../ui/notices";
import { ReadersWarning } from "../readers";
import type { TopicDialogProps } from "./props";

export function DeleteDialog({ topic, usage, isUsageComplete, onClose }: TopicDialogProps) {
  const records = isUsageComplete
    ? `records (${counted(usage.recordCount, "offset")}, ${bytes(usage.sizeBytes)}${usage.archive ? " on disk" : ""})`
    : "records";
  async function remove() {
    await visible(metadata.deleteTopic({ topicId: topic.topicId }));
    navigate(href("topics"));
    return `Deleted the topic ${topic.name}.`;
  }
  return (
    <FormDialog
      title={`Delete ${topic.name}`}
      action="Delete the topic"
      confirm={topic.name}
      submit={remove}
      onClose={onClose}
    >
      <p>This deletes the topic and its {records}, and cannot be undone.</p>
      {!!usage.archive?.recordCount && (
        <Notice tone="warning">
          This includes {bytes(usage.archive.sizeBytes)} of records (
          {counted(usage.archive.recordCount, "offset")}) in the archive.
        </Notice>
      )}
      <ReadersWarning topic={topic.name} />
    </FormDialog>
  );
}
