/** A list of a few hundred lines in a dialog. */

import { useEffect, useRef, useState } from "react";
import type { Line } from "../model/line";
import { LineRow } from "./line_row";

/** The line with `markedId` is emphasized and scrolled into view. */
export function ShortList({ lines, markedId }: { lines: readonly Line[]; markedId?: string }) {
  const [openId, setOpenId] = useState("");
  const marked = useRef<HTMLLIElement>(null);
  useEffect(() => void marked.current?.scrollIntoView({ block: "center" }), []);
  return (
    <ol className="short-list" aria-label="Lines, oldest first">
      {lines.map((line) => (
        <li
          key={line.id}
          ref={line.id === markedId ? marked : undefined}
          aria-current={line.id === markedId}
        >
          <LineRow
            line={line}
            isOpen={line.id === openId}
            onToggle={() => setOpenId(line.id === openId ? "" : line.id)}
          />
        </li>
      ))}
    </ol>
  );
}
