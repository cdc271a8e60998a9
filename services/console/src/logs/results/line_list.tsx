/** The endless list of hits. Only the visible lines are in the document. */

import { useVirtualizer } from "@tanstack/react-virtual";
import { type KeyboardEvent, useEffect, useRef, useState } from "react";
import { setParams } from "../../route";
import { day } from "../../text/times";
import { Button } from "../../ui/button";
import { LineRow } from "../record/line_row";
import type { RunningSearch } from "../search/use_search";

const ROW_HEIGHT = 27;
// The next page is loaded when the user comes this close to the last line.
const LOAD_AHEAD_LINES = 60;
const STEPS: Record<string, number> = { ArrowDown: 1, j: 1, ArrowUp: -1, k: -1 };

interface Props {
  search: RunningSearch;
  openId: string | null;
  isLive: boolean;
}

export function LineList({ search, openId, isLive }: Props) {
  const { lines, hasMore, activity } = search.hits;
  const scroller = useRef<HTMLDivElement>(null);
  // Sizes are cached by index. A cache by line would grow for as long as a live tail runs.
  const virtual = useVirtualizer({
    count: lines.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 8,
  });
  const items = virtual.getVirtualItems();
  const [focused, setFocused] = useState(0);
  const tabStop = items.some(({ index }) => index === focused)
    ? focused
    : virtual.range?.startIndex;
  const today = day(Date.now());
  const showsDay = [lines[0], lines.at(-1)].some((line) => line && day(line.timestampMs) !== today);

  const isNearEnd = (items.at(-1)?.index ?? 0) >= lines.length - LOAD_AHEAD_LINES;
  useEffect(() => {
    if (isNearEnd && hasMore && activity === "idle") search.loadMore();
  });

  // A link may name a line further down.
  const linkedId = useRef(openId);
  useEffect(() => {
    if (linkedId.current === null || activity === "searching") return;
    const index = lines.findIndex((line) => line.id === linkedId.current);
    linkedId.current = null;
    if (index > 2) virtual.scrollToIndex(index - 2, { align: "start" });
  });

  // Lines must not move while the user reads them.
  function pause() {
    if (isLive) setParams({ live: "" });
  }

  function onKeyDown(event: KeyboardEvent) {
    const step = STEPS[event.key];
    if (!step || !(event.target as HTMLElement).matches(".line")) return;
    event.preventDefault();
    pause();
    scroller.current?.querySelector<HTMLElement>(`[data-index="${focused + step}"] .line`)?.focus();
  }

  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: the keys come from the buttons inside.
    <div
      className="line-list"
      ref={scroller}
      onKeyDown={onKeyDown}
      onPointerDown={pause}
      onScroll={({ currentTarget }) => currentTarget.scrollTop > ROW_HEIGHT && pause()}
    >
      <ol aria-label="Lines, newest first" style={{ height: virtual.getTotalSize() }}>
        {items.map(({ index, start }) => {
          const line = lines[index];
          return (
            line && (
              <li
                key={index}
                ref={virtual.measureElement}
                data-index={index}
                style={{ transform: `translateY(${start}px)` }}
                onFocus={() => setFocused(index)}
              >
                <LineRow
                  line={line}
                  showsDay={showsDay}
                  isOpen={line.id === openId}
                  isTabStop={index === tabStop}
                  onToggle={() => setParams({ open: line.id === openId ? "" : line.id, live: "" })}
                />
              </li>
            )
          );
        })}
      </ol>
      <div className="list-end">
        {activity === "searching" && "Searching for older lines…"}
        {activity === "stopped" && hasMore && (
          <Button onClick={search.loadMore}>Continue the search</Button>
        )}
        {activity !== "searching" && !hasMore && "There are no older hits in this time range."}
      </div>
    </div>
  );
}
