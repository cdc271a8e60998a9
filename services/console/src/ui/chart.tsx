/** A chart of values over time, as lines or as stacked bars. */

import { useEffect, useRef, useState } from "react";
import uPlot from "uplot";
import { useStore } from "../store";
import { compact, UNKNOWN } from "../text/numbers";
import { clock, DAY_MS, day, intervalStart, preciseClock, zonedDateTime } from "../text/times";
import { color, theme } from "./theme";

export interface Series {
  name: string;
  /** The name of a color variable. */
  color: string;
  values: (number | null)[];
  /** Shown instead of the formatted values, which a double may have rounded. */
  texts?: string[];
}

interface Props {
  /** Describes the chart for screen readers. */
  label: string;
  timesMs: number[];
  series: Series[];
  format: (value: number) => string;
  /** Formats the labels of the axis. By default, those of bars are compact numbers. */
  formatTick?: (value: number) => string;
  height: number;
  /** Draw stacked bars of this width, which begin at their times. */
  barMs?: number;
  /** Called when the user drags across a period, or clicks a bar. */
  onSelect?: (fromMs: number, toMs: number) => void;
  /** Called for a click instead of `onSelect`, with the indexes of the time and of the series. */
  onPick?: (point: Point) => void;
  /** The values are separate measurements: they may be fractions, and each is marked with a dot. */
  dotted?: boolean;
}

interface Point {
  index: number;
  /** Undefined above a bar, and where no series has a value. */
  series?: number;
}

const FONT = "11px Inter, system-ui, sans-serif";
const CHARACTER_WIDTH = 7;
const AXIS_PADDING = 20;
const AXIS_WIDTH_MIN = 46;
const DRAG_PIXELS_MIN = 4;
const TIP_ROWS_MAX = 10;

function tickSteps(): number[] {
  const steps = [1, 2, 5, 10, 20, 50, 100, 200, 500];
  return [0, 1, 2, 3, 4].flatMap((power) => steps.map((step) => step * 1000 ** power));
}

function axisWidth(labels: readonly string[]): number {
  const longest = Math.max(0, ...labels.map((label) => label.length));
  return Math.max(AXIS_WIDTH_MIN, AXIS_PADDING + longest * CHARACTER_WIDTH);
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

/** Returns the part of a bar, or the nearest line, at a position in pixels. */
function pointAt(plot: uPlot, { series, barMs }: Props, left: number, top: number): Point {
  const index = plot.posToIdx(left);
  const height = plot.posToVal(top, "y");
  let total = 0;
  const distances = series.map(({ values }) => {
    const value = values[index] ?? Infinity;
    if (!barMs) return Math.abs(value - height);
    total += values[index] ?? 0;
    return values[index] && total >= height ? total : Infinity;
  });
  const nearest = Math.min(...distances);
  return { index, series: nearest < Infinity ? distances.indexOf(nearest) : undefined };
}

function plotSeries({ series, barMs, dotted }: Props): uPlot.Series[] {
  if (dotted) {
    return series.map((line) => {
      const stroke = color(line.color);
      return { stroke, width: 1.75, spanGaps: true, points: { show: true, size: 4, fill: stroke } };
    });
  }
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

function options(latest: { current: Props }, onHover: (point?: Point) => void): uPlot.Options {
  const { height, barMs, onSelect, dotted } = latest.current;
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
      y: {
        range: (_, lowest, highest) => [
          Math.min(0, lowest) * 1.08,
          (dotted && highest > 0 ? highest : Math.max(1, highest)) * 1.08,
        ],
      },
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
        size: (_, labels) => axisWidth(labels ?? []),
        space: Math.min(40, height / 4.5),
        ...(dotted ? {} : { incrs: tickSteps() }),
        grid: { stroke: color("border"), width: 1 },
        values(_, ticks) {
          const { format, formatTick = barMs ? compact : format } = latest.current;
          return ticks.map(formatTick);
        },
      },
    ],
    series: [{}, ...plotSeries(latest.current)],
    hooks: {
      setCursor: [
        (plot) => {
          const { left = -1, top = -1 } = plot.cursor;
          onHover(left < 0 ? undefined : pointAt(plot, latest.current, left, top));
        },
      ],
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
            const { timesMs, barMs, onSelect, onPick } = latest.current;
            const point = pointAt(plot, latest.current, event.offsetX, event.offsetY);
            const fromMs = timesMs[point.index];
            if (onPick) onPick(point);
            else if (barMs && fromMs !== undefined)
              onSelect?.(fromMs, intervalStart(fromMs, barMs, 1));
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
  const [hovered, setHovered] = useState<Point>();
  const colors = [useStore(theme), ...props.series.map((one) => one.color)].join();

  // biome-ignore lint/correctness/useExhaustiveDependencies: uPlot reads its options only once.
  useEffect(() => {
    const element = holder.current as HTMLElement;
    const created = new uPlot(
      { ...options(latest, setHovered), width: element.clientWidth },
      plotData(latest.current),
      element,
    );
    // An observer also reports the first size, which has just been drawn.
    const resizing = new ResizeObserver(() => {
      const width = element.clientWidth;
      if (width !== created.width) created.setSize({ width, height: latest.current.height });
    });
    resizing.observe(element);
    plot.current = created;
    return () => {
      resizing.disconnect();
      created.destroy();
    };
  }, [colors, props.dotted, props.height]);

  // biome-ignore lint/correctness/useExhaustiveDependencies: only new data needs a new picture.
  useEffect(() => plot.current?.setData(plotData(props)), [props.timesMs, props.series]);

  const hoveredMs = props.timesMs[hovered?.index ?? -1];
  const left =
    plot.current && hoveredMs ? plot.current.over.offsetLeft + (plot.current.cursor.left ?? 0) : 0;
  const side = (hovered?.index ?? 0) > props.timesMs.length / 2 ? "left" : "right";
  return (
    <div className={`chart ${props.onSelect ? "selectable" : ""}`}>
      <div ref={holder} role="img" aria-label={props.label} style={{ height: props.height }} />
      {hoveredMs !== undefined && (
        <div className={`chart-tip ${side}`} style={{ left }} aria-hidden>
          <strong>{zonedDateTime(hoveredMs)}</strong>
          {props.series.map(({ name, color, values, texts }, index) => {
            const value = values[hovered?.index ?? 0] ?? null;
            const isPicked = props.onPick && index === hovered?.series;
            return (
              (index < TIP_ROWS_MAX || isPicked) && (
                // biome-ignore lint/suspicious/noArrayIndexKey: shortened names may be equal.
                <div key={index} className={isPicked ? "picked" : ""}>
                  <Swatch color={color} /> <span>{name}</span>{" "}
                  <b>
                    {texts?.[hovered?.index ?? 0] ||
                      (value === null ? UNKNOWN : props.format(value))}
                  </b>
                </div>
              )
            );
          })}
        </div>
      )}
    </div>
  );
}

export function Swatch({ color }: { color: string }) {
  return <span className="swatch" style={{ background: `var(--${color})` }} aria-hidden />;
}
