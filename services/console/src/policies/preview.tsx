/** Shows what a policy would have done to recent lines, while the user edits it. */

import type { Policy, PolicyExample } from "@millstream/v1/policy_service_pb";
import { failureOf } from "../api/failure";
import { oneLine } from "../text/escapes";
import { count, counted, percent } from "../text/numbers";
import { Meter } from "../ui/layout";
import { Loaded, UnreadPartitions, Warnings } from "../ui/states";
import { useIsSettled } from "../ui/typing";
import { excerpts, maskedValues, warningInForm } from "./model/effects";
import { type PolicyPreview, usePolicyPreview } from "./queries";

const TYPING_PAUSE_MS = 400;
const TEXT_LENGTH_MAX = 160;
const EXAMPLES_MAX = 3;
const VERBS = { mask: "masked values in", drop: "dropped", sample: "dropped about" };

export function usePreview(policy: Policy, isStored: boolean) {
  const { action } = policy;
  const isEmptyMask = action.case === "mask" && !maskedValues(action.value).length;
  // Typing the name must not repeat the searches, so the examples show MASKED-NAME.
  // The server compares an edited policy with the stored one of its name.
  const tried = isStored ? policy : { ...policy, name: "NAME" };
  const isSettled = useIsSettled(JSON.stringify(tried), TYPING_PAUSE_MS);
  const query = usePolicyPreview(tried, isSettled && !isEmptyMask);
  const isPending = query.isPending || query.isPlaceholderData;
  // A new mask only hides more, whereas an edit may take something out of it.
  const needsPreview = isStored || action.case !== "mask";

  /** Returns the reasons why the user must confirm the policy. Each continues "This policy". */
  function risks(): string[] {
    if (isPending) return [];
    if (query.data) return query.data.result.risks;
    if (!needsPreview) return [];
    if (query.error && failureOf(query.error).reason === "INVALID_REQUEST") return [];
    return ["could not be tested on all lines"];
  }

  return { query, isEmptyMask, isAwaited: needsPreview && isPending, risks: risks() };
}

export function Preview(props: { policy: Policy; preview: ReturnType<typeof usePreview> }) {
  const { query, isEmptyMask } = props.preview;
  if (isEmptyMask) {
    return (
      <div className="preview muted">
        <p>Once you choose values to mask, a preview on the last 24 hours appears here.</p>
      </div>
    );
  }
  return (
    <section className="form" aria-label="Preview" aria-busy={query.isPlaceholderData}>
      <Loaded query={query}>{(preview) => <Result policy={props.policy} {...preview} />}</Loaded>
    </section>
  );
}

function Result({ policy, result, isRecent }: PolicyPreview & { policy: Policy }) {
  const { testedLines, affectedLines, examples, warnings, failures } = result;
  const share = Number(affectedLines) / Number(testedLines);
  // A warning says what happens to the binary records, which are not masked.
  const verb = result.binaryRecords ? "matched" : VERBS[policy.action.case ?? "drop"];
  return (
    <>
      <UnreadPartitions failures={failures} />
      <Warnings texts={warnings.map(warningInForm)} />
      <div className="preview">
        {testedLines ? (
          <p role="status">
            {isRecent ? "In the last 24 hours" : "Among all stored lines"}, it would have{" "}
            <b>
              {verb} {count(affectedLines)} of {counted(testedLines, "line")}
            </b>{" "}
            ({percent(share)})
            <Meter fraction={share} />
          </p>
        ) : (
          <p role="status">There are no stored lines to try the policy on.</p>
        )}
        <ol className="samples policy-examples">
          {examples.slice(0, EXAMPLES_MAX).map((example, index) => (
            // biome-ignore lint/suspicious/noArrayIndexKey: lines can be equal.
            <Example key={index} example={example} />
          ))}
        </ol>
      </div>
    </>
  );
}

function Example({ example: { original, masked, maskedEnvelope } }: { example: PolicyExample }) {
  const [before, after] = masked === undefined ? [original] : excerpts(original, masked);
  return (
    <li>
      <code className="muted">{oneLine(before, TEXT_LENGTH_MAX)}</code>
      {after !== undefined && after !== before && <MaskedText text={after} />}
      {Object.entries(maskedEnvelope).map(([name, value]) => (
        <MaskedText key={name} text={`${name}: ${value}`} />
      ))}
    </li>
  );
}

function MaskedText({ text }: { text: string }) {
  const pieces = oneLine(text, TEXT_LENGTH_MAX).split(/(MASKED-[\w.-]*\w)/);
  return (
    <code>
      {/* biome-ignore lint/suspicious/noArrayIndexKey: the pieces have no other identity. */}
      {pieces.map((piece, index) => (index % 2 ? <mark key={index}>{piece}</mark> : piece))}
    </code>
  );
}
