/** The reads that the alert pages and the navigation share. */

import type { Alert, AlertRule } from "@millstream/v1/alert_service_pb";
import { useQuery } from "@tanstack/react-query";
import { alerts } from "../api/clients";

export type StoredAlert = Alert & { rule: AlertRule };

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
    queryFn: async ({ signal }) =>
      (await alerts.listAlertDestinations({}, { signal })).destinations,
  });
}
