/** A chart of values over time, as lines or as stacked bars. */

import { useEffect, useRef, useState } from "react";
import uPlot from "uplot";
import { useStore } from "../store";
import { clock, DAY_MS, dateTime, day, preciseClock } from "../text/times";
import { color, theme } from "./theme";

export interface Series {
  name: string;
  /** The name of a color variable. */
  color: string;
  values: (number | null)[];
}

interface Props {
  /** Describes the chart for screen readers. */
  label: string;
  timesMs: number[];
  series: Series[];
  format: (value: number) => string;
  height: number;
  /** Draw stacked bars of this width, which begin at their times. */
  barMs?: number;
  /** Called when the user drags across a period, or clicks a bar. */
  onSelect?: (fromMs: number, toMs: number) => void;
}

const FONT = "11px Inter, system-ui, sans-serif";
const DRAG_PIXELS_MIN = 4;

function tickSteps(): number[] {
  const steps = [1, 2, 5, 10, 20, 50, 100, 200, 500];
  return [0, 1, 2, 3, 4].flatMap((power) => steps.map((step) => step * 1000 ** power));
}

function tickText(ms: number, stepMs: number): string {
  if (stepMs < 1_000) return preciseClock(ms);
  if (stepMs < 60_000) return clock(ms);
  return clock(ms) === "00:00:00" || stepMs >= DAY_MS ? day(ms) : clock(ms).slice(0, 5);
}

/** Stacked bars are drawn as running totals, the tallest first. */
function plotData({ timesMs, series, barMs }: Props): uPlot.AlignedData {
  if (!barMs) return [timesMs, ...series.map((one) => one.values)];
  let totals = timesMs.map(() => 0);
  const stacked = series.map((one) => {
    totals = totals.map((total, index) => total + (one.values[index] ?? 0));
    return totals;
  });
  return [timesMs.map((ms) => ms + barMs / 2), ...stacked.reverse()];
}

function plotSeries({ series, barMs }: Props): uPlot.Series[] {
  const points = { show: false };
  if (!barMs) {
    return series.map((one) => ({
      stroke: color(one.color),
      fill: `${color(one.color)}1f`,
      width: 1.75,
      points,
    }));
  }
  const paths = uPlot.paths.bars?.({ size: [0.84, Infinity, 1] });
  return series.toReversed().map((one) => ({ fill: color(one.color), width: 0, paths, points }));
}

function options(latest: { current: Props }, onHover: (index?: number) => void): uPlot.Options {
  const { height, barMs, onSelect } = latest.current;
  const axis = { stroke: color("muted"), font: FONT, ticks: { show: false } };
  return {
    width: 0,
    height,
    ms: 1,
    padding: [10, 24, 0, 0],
    legend: { show: false },
    cursor: {
      y: false,
      points: { show: false },
      drag: { x: Boolean(onSelect), setScale: false, dist: DRAG_PIXELS_MIN },
    },
    scales: {
      x: {
        range(_, first, last) {
          const half = (latest.current.barMs ?? 0) / 2;
          return [first - half, last + half];
        },
      },
      y: { range: (_, __, highest) => [0, Math.max(1, highest) * 1.08] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 90,
        grid: { show: false },
        values: (_, ticks, __, ___, stepMs) => ticks.map((ms) => tickText(ms, stepMs)),
      },
      {
        ...axis,
        size: barMs ? 46 : 70,
        space: 28,
        incrs: tickSteps(),
        grid: { stroke: color("border"), width: 1 },
        values: (_, ticks) => ticks.map(latest.current.format),
      },
    ],
    series: [{}, ...plotSeries(latest.current)],
    hooks: {
      setCursor: [(plot) => onHover(plot.cursor.idx ?? undefined)],
      setSelect: [
        (plot) => {
          const { left, width } = plot.select;
          plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
          if (width < DRAG_PIXELS_MIN) return;
          latest.current.onSelect?.(plot.posToVal(left, "x"), plot.posToVal(left + width, "x"));
        },
      ],
      ready: [
        // uPlot suppresses the click that ends a drag.
        (plot) =>
          plot.over.addEventListener("click", (event) => {
            const { timesMs, barMs, onSelect } = latest.current;
            const fromMs = timesMs[plot.posToIdx(event.offsetX)];
            if (barMs && fromMs !== undefined) onSelect?.(fromMs, fromMs + barMs);
          }),
      ],
    },
  };
}

export function Chart(props: Props) {
  const holder = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const latest = useRef(props);
  latest.current = props;
  const [hovered, setHovered] = useState<number>();
  const colors = [useStore(theme), ...props.series.map((one) => one.color)].join();

  // biome-ignore lint/correctness/useExhaustiveDependencies: uPlot reads its colors only once.
  useEffect(() => {
    const element = holder.current as HTMLElement;
    const created = new uPlot(
      { ...options(latest, setHovered), width: element.clientWidth },
      plotData(latest.current),
      element,
    );
    const resizing = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height: latest.current.height }),
    );
    resizing.observe(element);
    plot.current = created;
    return () => {
      resizing.disconnect();
      created.destroy();
    };
  }, [colors]);

  // biome-ignore lint/correctness/useExhaustiveDependencies: only new data needs a new picture.
  useEffect(() => plot.current?.setData(plotData(props)), [props.timesMs, props.series]);

  const hoveredMs = props.timesMs[hovered ?? -1];
  const side = (hovered ?? 0) > props.timesMs.length / 2 ? "left" : "right";
  return (
    <div className={`chart ${props.onSelect ? "selectable" : ""}`}>
      <div ref={holder} role="img" aria-label={props.label} style={{ height: props.height }} />
      {hoveredMs !== undefined && (
        <div className={`chart-tip ${side}`} aria-hidden>
          <strong>{dateTime(hoveredMs)}</strong>
          {props.series.map((one) => (
            <div key={one.name}>
              <Swatch color={one.color} /> {one.name}{" "}
              <b>{props.format(one.values[hovered ?? 0] ?? 0)}</b>
            </div>
          ))}
        </div>
      )}
    </div>
  );
}

export function Swatch({ color }: { color: string }) {
  return <span className="swatch" style={{ background: `var(--${color})` }} aria-hidden />;
}
