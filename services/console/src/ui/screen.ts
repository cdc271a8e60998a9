/** The width of the window, for the layouts that a style sheet cannot switch alone. */

import { useMemo, useSyncExternalStore } from "react";

/** The style sheets use the same limit. */
export const PHONE_WIDTH = 760;

function onResize(listener: () => void): () => void {
  addEventListener("resize", listener);
  return () => removeEventListener("resize", listener);
}

export function useIsNarrow(widthMax: number): boolean {
  const query = useMemo(() => matchMedia(`(max-width: ${widthMax}px)`), [widthMax]);
  return useSyncExternalStore(onResize, () => query.matches);
}

function onVisibilityChange(listener: () => void): () => void {
  document.addEventListener("visibilitychange", listener);
  return () => document.removeEventListener("visibilitychange", listener);
}

/** False while the tab is in the background. */
export function useIsVisible(): boolean {
  return useSyncExternalStore(onVisibilityChange, () => !document.hidden);
}
