/** Short confirmations that disappear by themselves. */

import { CircleCheck } from "lucide-react";
import { useEffect, useRef } from "react";
import { Store, useStore } from "../store";
import { withCode } from "./notices";

const VISIBLE_MS = 4_000;
const current = new Store<{ text: string } | undefined>(undefined);

export function toast(text: string): void {
  current.set({ text });
}

export function Toasts() {
  const shown = useStore(current);
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (!shown) return;
    // Only a popover that was opened later appears above a modal dialog.
    const popover = element.current;
    popover?.showPopover();
    const timer = setTimeout(() => current.set(undefined), VISIBLE_MS);
    return () => {
      clearTimeout(timer);
      popover?.hidePopover();
    };
  }, [shown]);
  return (
    <div role="status">
      <div className="toast" popover="manual" ref={element}>
        <CircleCheck aria-hidden />
        <span>{withCode(shown?.text ?? "")}</span>
      </div>
    </div>
  );
}
