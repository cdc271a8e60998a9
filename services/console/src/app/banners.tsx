/** Warnings that apply to every page. */

import { NodeRole } from "@millstream/v1/metadata_service_pb";
import { type DescribeHealthResponse, HealthStatus } from "@millstream/v1/monitoring_service_pb";
import { useQuery } from "@tanstack/react-query";
import { CircleAlert, TriangleAlert, WifiOff } from "lucide-react";
import { metadata } from "../api/clients";
import { sentence } from "../api/failure";
import { headline } from "../cluster/health";
import { href } from "../route";
import { withCode } from "../ui/notices";

const BROKERS_REFRESH_MS = 60_000;
const LINKS_MAX = 3;

/** The addresses of some other brokers. They must be loaded before the connection is lost. */
export function useOtherBrokers(): string[] {
  const { data } = useQuery({
    queryKey: ["addresses"],
    queryFn: ({ signal }) => metadata.describeCluster({}, { signal }),
    refetchInterval: BROKERS_REFRESH_MS,
  });
  const brokers = data?.nodes.filter((node) => node.roles.includes(NodeRole.BROKER)) ?? [];
  const addresses = brokers.map(
    ({ host, port }) => `${host.includes(":") ? `[${host}]` : host}:${port}`,
  );
  // Behind a proxy or a forwarded port, the browser probably cannot reach the advertised addresses.
  if (!addresses.includes(location.host)) return [];
  return addresses.filter((address) => address !== location.host).slice(0, LINKS_MAX);
}

export function Disconnected({ brokers }: { brokers: string[] }) {
  return (
    <div className="banner" role="alert">
      <WifiOff aria-hidden />
      <p>
        The broker at {location.host} does not respond, so this page may be out of date.
        Reconnecting…
        {brokers.length > 0 && " Other brokers:"}
        {brokers.map((address) => (
          <a key={address} href={`//${address}/${location.hash}`}>
            {address}
          </a>
        ))}
      </p>
    </div>
  );
}

/** Critical problems, and the warnings about storage, which become critical if they are ignored. */
export function Urgent({ health }: { health: DescribeHealthResponse | undefined }) {
  const isCritical = health?.status === HealthStatus.CRITICAL;
  const storage = health?.findings.find(({ code }) => /^(DISK|ARCHIVE)_/.test(code));
  const text = isCritical ? headline(health).join(" ") : storage && sentence(storage.text);
  if (!text) return null;
  const Icon = isCritical ? CircleAlert : TriangleAlert;
  return (
    <div className={isCritical ? "banner" : "banner warning"} role="status">
      <Icon aria-hidden />
      <p>
        {withCode(text)}
        <a href={href("cluster")}>Show the cluster</a>
      </p>
    </div>
  );
}
