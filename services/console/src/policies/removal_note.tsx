/** Names the policies because of which a search may lack lines. */

import type { RemovingPolicy } from "@millstream/v1/search_service_pb";
import { sentence } from "../api/failure";
import { href } from "../route";
import { asCode } from "../text/names";
import { listed } from "../text/numbers";
import { PageNotice } from "../ui/notices";

/** The descriptions are shown here, because the policies page lacks deleted and replaced policies. */
export function RemovalNote({ policies }: { policies: readonly RemovingPolicy[] }) {
  if (!policies.length) return null;
  // The entry for definitions that the cluster has forgotten has no name.
  const names = [...new Set(policies.map(({ name }) => name))].filter(Boolean);
  const subject = `${names.length > 1 ? "policies" : "policy"} ${listed(names.map(asCode), 3)}`;
  return (
    <PageNotice
      tone="note"
      text={`Lines may be missing because of ${names.length ? `the ${subject}` : "former policies"}.`}
      details={policies.map(({ description }) => sentence(description))}
      link={{ href: href("policies"), title: "Show the policies" }}
    />
  );
}
