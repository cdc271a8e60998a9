/**
 * Limits how often running searches render the page. A search reports its progress many times per
 * second, and the browser may share its processors with the broker.
 */

import { useMemo, useSyncExternalStore } from "react";
import type { Store } from "../store";

export const PACE_MS = 500;

/** Returns the parts of a state whose changes must be shown without delay. */
export type UrgentParts<T> = (state: T) => readonly unknown[];

// All stores share one timer, so that the searches of a page cause one render together.
const pending = new Set<() => void>();
let timer: ReturnType<typeof setTimeout> | undefined;
let isUrgent = false;

function flush(): void {
  const listeners = [...pending];
  pending.clear();
  timer = undefined;
  isUrgent = false;
  for (const listener of listeners) listener();
}

/** Even an urgent change waits for the next task. The calls that the change starts are then sent
 * before the page renders, and responses that have piled up cause one render. */
function schedule(listener: () => void, urgent: boolean): void {
  pending.add(listener);
  if (isUrgent || (timer !== undefined && !urgent)) return;
  clearTimeout(timer);
  isUrgent = urgent;
  timer = setTimeout(flush, urgent ? 0 : PACE_MS);
}

/** As `store.subscribe`, but other changes than those of the urgent parts wait up to `PACE_MS`. */
export function subscribePaced<T>(
  store: Store<T>,
  urgentParts: UrgentParts<T>,
  listener: () => void,
): () => void {
  let parts = urgentParts(store.get());
  const unsubscribe = store.subscribe(() => {
    const before = parts;
    parts = urgentParts(store.get());
    schedule(
      listener,
      parts.some((part, index) => part !== before[index]),
    );
  });
  return () => {
    unsubscribe();
    pending.delete(listener);
  };
}

const NO_PARTS = () => [];

/** As `useStore`, at the pace of `subscribePaced`. `urgentParts` must be a constant. */
export function usePacedStore<T>(store: Store<T>, urgentParts: UrgentParts<T> = NO_PARTS): T {
  const subscribe = useMemo(
    () => (listener: () => void) => subscribePaced(store, urgentParts, listener),
    [store, urgentParts],
  );
  return useSyncExternalStore(subscribe, store.get);
}
