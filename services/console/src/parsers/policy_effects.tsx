/** Warns that a change of a parser alters which lines a policy masks or removes. */

import type { Parser, PolicyEffect } from "@millstream/v1/parser_service_pb";
import { useEffect, useRef, useState } from "react";
import { parsers } from "../api/clients";
import { revisionsOf } from "../api/revisions";
import { Notice, withCode } from "../ui/notices";
import { effectText } from "./model/policy_effects";

export function PolicyEffects({ effects }: { effects: readonly PolicyEffect[] }) {
  const element = useRef<HTMLDivElement>(null);
  // The warning appears below a preview, which may be taller than the window.
  useEffect(() => {
    if (effects.length) element.current?.scrollIntoView();
  }, [effects]);
  if (!effects.length) return null;
  return (
    <div ref={element}>
      <Notice tone="warning">
        <strong>This change can alter which lines are masked or dropped.</strong>
        {effects.map((effect) => (
          <p key={effect.policy}>{withCode(effectText(effect))}</p>
        ))}
      </Notice>
    </div>
  );
}

/**
 * Saves a parser in two steps if it affects a policy: the first call of `save` only sets `effects`,
 * and returns false. An edit of the draft discards them, so the user confirms what is saved.
 */
export function useCheckedSave(draft: unknown) {
  const key = JSON.stringify(draft);
  const [shown, setShown] = useState<{ key: string; effects: PolicyEffect[] }>();
  const effects = shown?.key === key ? shown.effects : [];

  async function save(parser: Parser, createOnly: boolean, revision?: bigint): Promise<boolean> {
    const request = {
      parsers: [parser],
      createOnly,
      revisions: revisionsOf(parser.name, revision),
    };
    if (!effects.length) {
      const { policyEffects } = await parsers.applyParsers({ ...request, validateOnly: true });
      setShown({ key, effects: policyEffects });
      if (policyEffects.length) return false;
    }
    await parsers.applyParsers(request);
    return true;
  }

  return { effects, save };
}
