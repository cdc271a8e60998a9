import type { Topic } from "@millstream/v1/metadata_service_pb";
import type { TopicUsage } from "@millstream/v1/monitoring_service_pb";

/** The properties of the dialogs that change an existing topic. */
export interface TopicDialogProps {
  topic: Topic;
  usage: TopicUsage;
  /** False if `usage` lacks the figures of some brokers. */
  isUsageComplete: boolean;
  onClose: () => void;
}
