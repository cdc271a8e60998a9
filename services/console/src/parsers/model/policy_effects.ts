/** Describes the effect of a change of parsers on a policy. */

import type { PolicyEffect } from "@millstream/v1/parser_service_pb";
import { asCode } from "../../text/names";
import { count, counted } from "../../text/numbers";

export function effectText(effect: PolicyEffect): string {
  const { policy, testedLines, addedLines, removedLines } = effect;
  // Dropped lines cannot be tried, so the broker also names a policy without a measured effect.
  if (!addedLines && !removedLines) {
    return `The policy ${asCode(policy)} may depend on this parser. The stored lines cannot show the effect.`;
  }
  const changes = [];
  if (addedLines) changes.push(`newly apply to ${count(addedLines)}`);
  if (removedLines) changes.push(`no longer apply to ${count(removedLines)}`);
  const lines = counted(testedLines, "recent line");
  return `The policy ${asCode(policy)} would ${changes.join(" and ")} of ${lines}.`;
}
