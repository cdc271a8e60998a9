/** The reads of the policies page and its dialogs. */

import type { Policy, TestPolicyResponse } from "@millstream/v1/policy_service_pb";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { policies, testPolicy } from "../api/clients";

export function usePolicies() {
  return useQuery({
    queryKey: ["policies"],
    queryFn: ({ signal }) => policies.listPolicies({}, { signal }),
  });
}

/** A test reads many lines, so it is never repeated. */
const ONCE = { refetchInterval: false, staleTime: "static", gcTime: 0 } as const;

/** Tries a policy on all stored lines. */
export function usePolicyTest(policy: Policy) {
  return useQuery({
    queryKey: ["policy test", policy],
    queryFn: ({ signal }) => testPolicy({ policy }, { signal }),
    ...ONCE,
  });
}

export interface PolicyPreview {
  result: TestPolicyResponse;
  /** False if the last 24 hours have no lines, so that all stored lines were tested. */
  isRecent: boolean;
}

/** Tries a policy on the same lines as `millstream policy create` does. */
export function usePolicyPreview(policy: Policy, enabled: boolean) {
  return useQuery({
    queryKey: ["policy preview", policy],
    async queryFn({ signal }): Promise<PolicyPreview> {
      const result = await testPolicy({ policy, since: "1d" }, { signal });
      if (result.testedLines) return { result, isRecent: true };
      return { result: await testPolicy({ policy }, { signal }), isRecent: false };
    },
    enabled,
    placeholderData: keepPreviousData,
    ...ONCE,
  });
}
