/** The health of the cluster in a sentence. */

import { type DescribeHealthResponse, HealthStatus } from "@millstream/v1/monitoring_service_pb";
import { CircleAlert, CircleCheck, TriangleAlert } from "lucide-react";
import { sentence } from "../api/failure";
import { counted } from "../text/numbers";

const ICONS = { ok: CircleCheck, warning: TriangleAlert, bad: CircleAlert };

export function healthTone(status: HealthStatus): keyof typeof ICONS {
  if (status === HealthStatus.OK) return "ok";
  return status === HealthStatus.WARNING ? "warning" : "bad";
}

export function Health({ health }: { health: DescribeHealthResponse }) {
  const tone = healthTone(health.status);
  const Icon = ICONS[tone];
  const [first, ...others] = health.findings.map((finding) => sentence(finding.text));
  return (
    <section className={`health ${tone}`} aria-label="Health">
      <Icon aria-hidden />
      <div role="status">
        <h2>{first ?? "The cluster is healthy."}</h2>
        {others.map((text) => (
          <p key={text}>{text}</p>
        ))}
        {!first && (
          <p>
            All nodes are up, and all replicas are in sync:{" "}
            {counted(health.partitionCount, "partition")} in {counted(health.topicCount, "topic")},
            including internal topics.
          </p>
        )}
      </div>
    </section>
  );
}
