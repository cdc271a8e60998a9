/** The reads of the policies page and its dialogs. */

import type { Policy } from "@millstream/v1/policy_service_pb";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { policies, testPolicy } from "../api/clients";

export function usePolicies() {
  return useQuery({
    queryKey: ["policies"],
    queryFn: ({ signal }) => policies.listPolicies({}, { signal }),
  });
}

/** Tries a policy once on the stored lines. Without `since`, it reads all of them. */
export function usePolicyTest(policy: Policy, since: string, enabled = true) {
  return useQuery({
    queryKey: ["policy test", policy, since],
    queryFn: ({ signal }) => testPolicy({ policy, since }, { signal }),
    enabled,
    placeholderData: keepPreviousData,
    refetchInterval: false,
    staleTime: "static",
    gcTime: 0,
  });
}
