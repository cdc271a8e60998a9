/** The reads that the alert pages and the navigation share. */

import type { Alert, AlertDestination, AlertRule } from "@millstream/v1/alert_service_pb";
import { useQuery } from "@tanstack/react-query";
import { alerts } from "../api/clients";
import { listedRevision } from "../api/revisions";

export type StoredAlert = Alert & { rule: AlertRule };
export type StoredDestination = AlertDestination & { revision?: bigint };

/** All visible rules, or the rule with a name. */
export function useAlerts(name = "", options: { refetchInterval?: number } = {}) {
  return useQuery({
    queryKey: ["alerts", name],
    queryFn: async ({ signal }) =>
      (await alerts.listAlerts({ name }, { signal })).alerts as StoredAlert[],
    ...options,
  });
}

export function useDestinations() {
  return useQuery({
    queryKey: ["destinations"],
    async queryFn({ signal }): Promise<StoredDestination[]> {
      const { destinations, revisions } = await alerts.listAlertDestinations({}, { signal });
      return destinations.map((one) => ({ ...one, revision: listedRevision(revisions, one.name) }));
    },
  });
}
