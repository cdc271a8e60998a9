/** The endless list of hits. Only the visible lines are in the document. */

import { useVirtualizer } from "@tanstack/react-virtual";
import {
  type ComponentProps,
  type CSSProperties,
  type KeyboardEvent,
  memo,
  useEffect,
  useMemo,
  useRef,
  useState,
} from "react";
import { setParams } from "../../route";
import { day } from "../../text/times";
import { Button } from "../../ui/button";
import { columnWidth, shownColumns } from "../model/columns";
import type { View } from "../model/view";
import { LineRow, STEPS } from "../record/line_row";
import type { RunningSearch } from "../search/use_search";
import { ColumnTitles } from "./column_titles";

const ROW_HEIGHT = 27;
// The next page is loaded when the user comes this close to the last line.
const LOAD_AHEAD_LINES = 60;
const MEASURED_LINES = 50;
const CHARACTER_PIXELS = 7.5;
const CLOCK_WIDTH = 12;

interface Props {
  search: RunningSearch;
  view: View;
  openId: string | null;
  isLive: boolean;
}

/** Every response of a search renders the list, but changes few of its rows. */
const Row = memo(function Row(props: Omit<ComponentProps<typeof LineRow>, "onToggle">) {
  const toggle = () => setParams({ open: props.isOpen ? "" : props.line.id, live: "" });
  return <LineRow {...props} onToggle={toggle} />;
});

export function LineList({ search, view, openId, isLive }: Props) {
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
  const days = [lines[0], lines.at(-1)].map((line) => (line ? day(line.timestampMs) : today));
  const showsDay = days.some((text) => text !== today);
  const further = view.oldestFirst ? "newer" : "older";

  const columns = useMemo(() => shownColumns(view.columns, lines), [view.columns, lines]);
  // Columns only grow, so that they do not jump back and forth while lines pass.
  const [widths] = useState(() => new Map<string, number>());
  const measured = lines.slice(items[0]?.index, (items[0]?.index ?? 0) + MEASURED_LINES);
  for (const name of columns) {
    widths.set(name, Math.max(widths.get(name) ?? 0, columnWidth(measured, name)));
  }
  const timeWidth =
    CLOCK_WIDTH + (showsDay ? 2 + Math.max(...days.map(({ length }) => length)) : 0);
  const tracks = [timeWidth, ...columns.map((name) => widths.get(name) ?? 0)];
  const layout = {
    "--columns": tracks.map((width) => `${width + 0.2}ch`).join(" "),
    "--columns-width": `${tracks.reduce((total, width) => total + width + 2) * CHARACTER_PIXELS}px`,
  } as CSSProperties;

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
      className={`line-list ${view.wraps ? "wraps" : ""}`}
      style={layout}
      ref={scroller}
      onKeyDown={onKeyDown}
      onPointerDown={pause}
      onScroll={({ currentTarget }) => currentTarget.scrollTop > ROW_HEIGHT && pause()}
    >
      <ColumnTitles columns={columns} />
      <ol
        aria-label={`Lines, ${view.oldestFirst ? "oldest" : "newest"} first`}
        style={{ height: virtual.getTotalSize() }}
      >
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
                <Row
                  line={line}
                  showsDay={showsDay}
                  columns={columns}
                  wraps={view.wraps}
                  isOpen={line.id === openId}
                  isTabStop={index === tabStop}
                />
              </li>
            )
          );
        })}
      </ol>
      <div className="list-end">
        {activity === "searching" && `Searching for ${further} lines…`}
        {activity === "stopped" && hasMore && (
          <Button onClick={search.loadMore}>Continue the search</Button>
        )}
        {activity !== "searching" && !hasMore && `There are no ${further} hits in this time range.`}
      </div>
    </div>
  );
}
