/** A span or a line of a trace, which expands to its stored line. */

import {
  TraceRowKind as Kind,
  type TraceRow,
  type TraceSummary,
} from "@millstream/v1/search_traces_pb";
import { ChevronRight } from "lucide-react";
import type { CSSProperties } from "react";
import { escaped, oneLine } from "../../text/escapes";
import { count, counted } from "../../text/numbers";
import { Badge } from "../../ui/layout";
import { classOf } from "../model/levels";
import { Details } from "../record/details";
import { StoredLine } from "../record/linked_line";
import { Annotations } from "./annotations";
import { type Entry, nsText, percentOf } from "./model";

// Deeper rows state their depth, because more indentation would leave no space for their text.
const INDENTS_MAX = 10;
const TEXT_LENGTH_MAX = 300;
const SERVICE_LENGTH_MAX = 24;
// The colors of charts, except the red one, which would look like a failure.
const COLORS = [1, 2, 3, 4, 5, 6, 7, 9, 10];

interface Props {
  entry: Entry;
  summary: TraceSummary;
  isTabStop: boolean;
  isOpen: boolean;
  isCollapsed: boolean;
  onToggle: () => void;
  onCollapse: () => void;
}

export function WaterfallRow({ entry: { row, descendants }, summary, isOpen, ...props }: Props) {
  const isMissing = row.kind === Kind.MISSING_SPAN;
  const text = isMissing
    ? `Missing span ${escaped(row.spanId)}`
    : oneLine(row.text, TEXT_LENGTH_MAX);
  const detail = oneLine(row.detail, TEXT_LENGTH_MAX);
  const color = COLORS[summary.services.indexOf(row.service) % COLORS.length] ?? COLORS.at(-1);
  const style = {
    "--indents": Math.min(row.depth, INDENTS_MAX),
    "--service": `var(--chart-${color})`,
  } as CSSProperties;
  const tabIndex = props.isTabStop ? undefined : -1;
  return (
    <>
      <div
        className={`step ${classOf(row.level)} ${row.isSlowest ? "slowest" : ""}`}
        data-kind={Kind[row.kind]}
        style={style}
      >
        <button
          type="button"
          className="step-button"
          aria-expanded={isOpen}
          tabIndex={tabIndex}
          onClick={props.onToggle}
        >
          <span className="step-name" title={`${text}\n${detail}`.trim()}>
            <small className={row.depth > INDENTS_MAX ? "" : "visually-hidden"}>
              depth {count(row.depth)}{" "}
            </small>
            {row.service && (
              <span className="service">{oneLine(row.service, SERVICE_LENGTH_MAX)} </span>
            )}
            <Severity row={row} />
            <span className="text">{text}</span>
            <Delivery row={row} />
            {props.isCollapsed && descendants > 0 && <small> +{counted(descendants, "row")}</small>}
            {row.omittedSpans > 0 && <small> +{counted(row.omittedSpans, "span")} not shown</small>}
            {detail && <span className="detail"> {detail}</span>}
          </span>
          <span className="step-duration">
            {row.durationNs !== undefined && !isMissing && nsText(row.durationNs)}
            <span className="visually-hidden"> at {nsText(row.startNs)}</span>
          </span>
          <Bar row={row} totalNs={Number(summary.durationNs)} />
        </button>
        {descendants > 0 && (
          <button
            type="button"
            className="step-toggle"
            aria-label={`Rows under ${text}`}
            aria-expanded={!props.isCollapsed}
            tabIndex={tabIndex}
            onClick={props.onCollapse}
          >
            <ChevronRight aria-hidden />
          </button>
        )}
      </div>
      {!props.isCollapsed && (
        <Annotations
          row={row}
          totalNs={Number(summary.durationNs)}
          style={style}
          tabIndex={tabIndex}
        />
      )}
      {isOpen && isMissing && (
        <p className="details">
          Other rows name this span as their parent, but it was not found. It may still be running,
          or it may not have been sampled or exported.
        </p>
      )}
      {isOpen && !isMissing && (
        <StoredLine place={row}>{(line) => <Details line={line} />}</StoredLine>
      )}
    </>
  );
}

function Severity({ row }: { row: TraceRow }) {
  if (row.kind === Kind.LINE) return row.level && <b className="level">{escaped(row.level)} </b>;
  return classOf(row.level) === "error" && <Badge tone="bad">failed</Badge>;
}

/** These marks follow the name, so that a narrow column cuts them off first. */
function Delivery({ row }: { row: TraceRow }) {
  return (
    <>
      {row.attempt > 0 && <Badge tone="neutral">attempt {count(row.attempt)}</Badge>}
      {row.waitedNs !== undefined && <Badge tone="neutral">waited {nsText(row.waitedNs)}</Badge>}
    </>
  );
}

/** A row without a duration is a point. A job's wait precedes its bar. */
function Bar({ row, totalNs }: { row: TraceRow; totalNs: number }) {
  const percent = (ns: number) => percentOf(ns, totalNs);
  const startNs = Number(row.startNs);
  const waitedNs = Math.min(Number(row.waitedNs ?? 0), startNs);
  const left = percent(startNs);
  return (
    <span className="step-track" aria-hidden>
      {waitedNs > 0 && (
        <span
          className="wait"
          style={{ left: percent(startNs - waitedNs), width: percent(waitedNs) }}
        />
      )}
      {row.durationNs === undefined ? (
        <span className="point" style={{ left }} />
      ) : (
        <span className="extent" style={{ left, width: percent(Number(row.durationNs)) }} />
      )}
    </span>
  );
}
