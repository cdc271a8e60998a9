/** The hits over time, by level. Dragging across it narrows the time range. */

import { ZoomOut } from "lucide-react";
import { use } from "react";
import type { Params } from "../../route";
import { compact, count, counted, duration } from "../../text/numbers";
import { Button } from "../../ui/button";
import { Chart, Swatch } from "../../ui/chart";
import { CLASSES } from "../model/levels";
import { periodParams } from "../model/spec";
import { LineActionsContext } from "../record/actions";
import type { RunningSearch } from "../search/use_search";

const HEIGHT = 120;

export function Histogram({
  search,
  onZoom,
}: {
  search: RunningSearch;
  onZoom: (changes: Params) => void;
}) {
  const { filter } = use(LineActionsContext);
  const { picture, activity } = search.counts;
  const { fromMs, toMs } = search.period;

  function zoomOut(from: number) {
    const span = toMs - from;
    const end = Math.max(toMs, Math.min(toMs + span, Date.now()));
    onZoom(periodParams(end - 3 * span, end));
  }

  function zoomIn(from: number, to: number) {
    const precisionMs = to - from > 10_000 ? 1_000 : 1;
    onZoom(
      periodParams(
        Math.floor(from / precisionMs) * precisionMs,
        Math.ceil(to / precisionMs) * precisionMs,
      ),
    );
  }

  const isStopped = activity === "stopped" || search.hits.activity === "stopped";
  return (
    <section className="card histogram" aria-label="Hits over time">
      <header>
        <h2>{picture ? counted(picture.total, "hit") : "Hits"}</h2>
        <div className="legend">
          {picture?.series.map(({ name, color, total }) => (
            <button
              key={name}
              type="button"
              title="Show only these lines"
              onClick={() => filter(CLASSES.find((one) => one.name === name)?.term ?? "")}
            >
              <Swatch color={color} /> {name} <b>{count(total)}</b>
            </button>
          ))}
        </div>
        {picture && (
          <span className="muted minor">{duration(picture.intervalMs)} per bar · drag to zoom</span>
        )}
        {fromMs !== undefined && (
          <Button kind="quiet" icon={ZoomOut} label="Zoom out" onClick={() => zoomOut(fromMs)} />
        )}
      </header>
      {picture ? (
        <Chart
          label={`${counted(picture.total, "hit")}, in bars of ${duration(picture.intervalMs)}`}
          timesMs={picture.timesMs}
          series={picture.series}
          barMs={picture.intervalMs}
          format={compact}
          height={HEIGHT}
          onSelect={zoomIn}
        />
      ) : (
        <div className="chart-placeholder" style={{ height: HEIGHT }}>
          {isStopped ? "The hits were not counted." : "Counting…"}
        </div>
      )}
    </section>
  );
}
