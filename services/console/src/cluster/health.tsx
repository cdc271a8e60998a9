/** The health of the cluster in a sentence. */

import { type DescribeHealthResponse, HealthStatus } from "@millstream/v1/monitoring_service_pb";
import { CircleAlert, CircleCheck, CircleHelp, TriangleAlert } from "lucide-react";
import { sentence } from "../api/failure";
import { counted } from "../text/numbers";
import { withCode } from "../ui/notices";

const ICONS = { ok: CircleCheck, warning: TriangleAlert, bad: CircleAlert };

export function healthTone(status: HealthStatus): keyof typeof ICONS {
  if (status === HealthStatus.OK) return "ok";
  return status === HealthStatus.WARNING ? "warning" : "bad";
}

/** The first finding, which names a node if one is at fault, and the first of the worst findings. */
export function headline({ findings, status }: DescribeHealthResponse): string[] {
  const chosen = new Set([findings[0], findings.find((finding) => finding.status === status)]);
  return [...chosen].flatMap((finding) => (finding ? sentence(finding.text) : []));
}

export function UnknownHealth({ reason }: { reason: string }) {
  return (
    <section className="health neutral" aria-label="Health">
      <CircleHelp aria-hidden />
      <div role="status">
        <h2>The health of the cluster is not known.</h2>
        <p>{reason}</p>
      </div>
    </section>
  );
}

export function Health({ health }: { health: DescribeHealthResponse }) {
  // The status stays OK for the sake of scripts, but a person should notice the loss.
  const dropsErrors = health.findings.some(({ code }) => code === "POLICY_DROPS_ERRORS");
  const isOk = health.status === HealthStatus.OK;
  const tone = isOk && dropsErrors ? "warning" : healthTone(health.status);
  const Icon = ICONS[tone];
  const first = headline(health);
  const others = health.findings
    .map(({ text }) => sentence(text))
    .filter((text) => !first.includes(text));
  return (
    <section className={`health ${tone}`} aria-label="Health">
      <Icon aria-hidden />
      <div role="status">
        <h2>{withCode(first.join(" ") || "The cluster is healthy.")}</h2>
        {others.map((text) => (
          <p key={text}>{withCode(text)}</p>
        ))}
        {!first.length && (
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
