/** The rows of a trace on one time axis. Only the visible rows are in the document. */

import type { TraceSummary } from "@millstream/v1/search_traces_pb";
import { useVirtualizer } from "@tanstack/react-virtual";
import { Timer } from "lucide-react";
import { type KeyboardEvent, useEffect, useMemo, useRef, useState } from "react";
import { oneLine } from "../../text/escapes";
import { Button } from "../../ui/button";
import { STEPS } from "../record/line_row";
import { type Entry, nsText, visibleEntries } from "./model";
import { WaterfallRow } from "./waterfall_row";

const ROW_HEIGHT = 27;
const TEXT_LENGTH_MAX = 600;
const TICKS = [0, 0.25, 0.5, 0.75, 1];

interface Props {
  entries: readonly Entry[];
  summary: TraceSummary;
}

export function Waterfall({ entries, summary }: Props) {
  const [collapsed, setCollapsed] = useState<ReadonlySet<string>>(new Set());
  const [openKey, setOpenKey] = useState<string>();
  const [focusedKey, setFocusedKey] = useState<string>();
  const visible = useMemo(() => visibleEntries(entries, collapsed), [entries, collapsed]);
  const scroller = useRef<HTMLDivElement>(null);
  const virtual = useVirtualizer({
    count: visible.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 8,
  });
  const items = virtual.getVirtualItems();
  const tabStop =
    items.find(({ index }) => visible[index]?.key === focusedKey)?.index ??
    virtual.range?.startIndex;
  const slowest = entries.find(({ row }) => row.isSlowest);

  // A distant row can take the focus only after scrolling has put it into the document.
  const destination = useRef<string>(undefined);
  useEffect(() => {
    if (destination.current === undefined) return;
    const index = visible.findIndex(({ key }) => key === destination.current);
    const button = buttonAt(index);
    if (button || index < 0) destination.current = undefined;
    if (button) button.focus();
    else if (index >= 0) virtual.scrollToIndex(index, { align: "center" });
  });

  function buttonAt(index: number) {
    return scroller.current?.querySelector<HTMLElement>(`[data-index="${index}"] .step-button`);
  }

  function jumpTo({ key }: Entry) {
    destination.current = key;
    setCollapsed(new Set());
    setOpenKey(key);
  }

  function collapse(key: string, isCollapsed: boolean) {
    const others = [...collapsed].filter((other) => other !== key);
    setCollapsed(new Set(isCollapsed ? [...others, key] : others));
  }

  function onKeyDown(event: KeyboardEvent, index: number, { key }: Entry) {
    if (!(event.target as HTMLElement).closest(".step")) return;
    const step = STEPS[event.key];
    if (step) buttonAt(index + step)?.focus();
    else if (event.key === "ArrowLeft") collapse(key, true);
    else if (event.key === "ArrowRight") collapse(key, false);
    else return;
    event.preventDefault();
  }

  return (
    <>
      {slowest && <SlowestStep entry={slowest} onJump={() => jumpTo(slowest)} />}
      <div className="step-axis" aria-hidden>
        <div>
          {summary.durationNs > 0 &&
            TICKS.map((share) => (
              <span key={share} style={{ left: `${100 * share}%` }}>
                {nsText(share * Number(summary.durationNs))}
              </span>
            ))}
        </div>
      </div>
      <div className="waterfall" ref={scroller}>
        <ol aria-label="Spans and lines" style={{ height: virtual.getTotalSize() }}>
          {items.map(({ index, start }) => {
            const entry = visible[index];
            if (!entry) return null;
            const { key } = entry;
            return (
              <li
                key={key}
                ref={virtual.measureElement}
                data-index={index}
                style={{ transform: `translateY(${start}px)` }}
                onFocus={() => setFocusedKey(key)}
                onKeyDown={(event) => onKeyDown(event, index, entry)}
              >
                <WaterfallRow
                  entry={entry}
                  summary={summary}
                  isTabStop={index === tabStop}
                  isOpen={key === openKey}
                  isCollapsed={collapsed.has(key)}
                  onToggle={() => setOpenKey(key === openKey ? undefined : key)}
                  onCollapse={() => collapse(key, !collapsed.has(key))}
                />
              </li>
            );
          })}
        </ol>
      </div>
    </>
  );
}

function SlowestStep({ entry: { row }, onJump }: { entry: Entry; onJump: () => void }) {
  const hasChildTime = !row.isWaitSlowest && row.selfNs > 0 && row.selfNs < (row.durationNs ?? 0);
  const timeNs = row.isWaitSlowest ? row.waitedNs : row.selfNs || row.durationNs;
  return (
    <section className="slowest-step" aria-label="Slowest step">
      <Timer aria-hidden />
      <div>
        <p>
          Slowest step: {row.isWaitSlowest && "the wait before "}
          <strong>{oneLine(row.text, TEXT_LENGTH_MAX)}</strong>
          {row.service && ` in ${oneLine(row.service, TEXT_LENGTH_MAX)}`},{" "}
          <strong>{nsText(timeNs ?? 0)}</strong>
          {hasChildTime && " without its child spans"}
        </p>
        {row.detail && <code>{oneLine(row.detail, TEXT_LENGTH_MAX)}</code>}
      </div>
      <Button onClick={onJump}>Go to the step</Button>
    </section>
  );
}
