/** Chooses what a chart shows, in the order of a sentence: p95 of duration_ms by path. */

import type { FieldSummary } from "@millstream/v1/search_fields_pb";
import { X } from "lucide-react";
import { escaped } from "../../text/escapes";
import { count } from "../../text/numbers";
import { Choice } from "../../ui/fields";
import { likelyMeasure } from "../model/ranking";
import { GRAPH_TOP_MAX, joinNames, toggled, type View } from "../model/view";
import { changeSearch } from "../navigation";
import type { RunningSearch } from "../search/use_search";
import { FieldPicker } from "./field_picker";
import { FUNCTIONS, parseStatistic, statisticText } from "./statistics";

const GROUP_FIELDS_MAX = 4;
const TOPS = [5, 10, 20, 50, 100, 1_000];

interface Props {
  search: RunningSearch;
  view: View;
  fields: readonly FieldSummary[];
}

export function ChartControls({ search, view, fields }: Props) {
  const { groupBy, top, asTable } = view;
  const { name, field } = parseStatistic(view.statistic);
  const tops = [...new Set([...TOPS, top])]
    .filter((limit) => asTable || limit <= GRAPH_TOP_MAX)
    .sort((a, b) => a - b);

  function choose(to: string) {
    const suggested = to === "distinct" ? "" : likelyMeasure(fields);
    changeSearch({ stat: statisticText(to, field || suggested) });
  }

  return (
    <div className="view-bar">
      <select aria-label="Statistic" value={name} onChange={({ target }) => choose(target.value)}>
        {[...new Set([...FUNCTIONS.keys(), name])].map((option) => (
          <option key={option} value={option}>
            {FUNCTIONS.get(option) ?? escaped(option)}
          </option>
        ))}
      </select>
      {name && (
        <div>
          of
          <FieldPicker
            label="Field of the statistic"
            placeholder="field"
            value={field}
            onlyNumbers={name !== "distinct"}
            search={search}
            onPick={(to) => changeSearch({ stat: statisticText(name, to) })}
          />
        </div>
      )}
      <div>
        by
        {groupBy.map((by) => (
          <button
            key={by}
            type="button"
            className="chip"
            aria-label={`Do not group by ${escaped(by)}`}
            onClick={() => changeSearch({ by: joinNames(toggled(groupBy, by)) })}
          >
            {escaped(by)} <X aria-hidden />
          </button>
        ))}
        {groupBy.length < GROUP_FIELDS_MAX && (
          <FieldPicker
            label="Group by"
            placeholder="+ field"
            value=""
            search={search}
            onPick={(by) => changeSearch({ by: joinNames([...new Set([...groupBy, by])]) })}
          />
        )}
      </div>
      {groupBy.length > 0 && (
        <select
          aria-label="Number of groups"
          value={top}
          onChange={({ target }) => changeSearch({ top: target.value })}
        >
          {tops.map((limit) => (
            <option key={limit} value={limit}>
              Top {count(limit)}
            </option>
          ))}
        </select>
      )}
      <div className="last">
        <Choice
          label="Form"
          options={{ graph: "Graph", table: "Table" }}
          value={asTable ? "table" : "graph"}
          onChange={(form) => changeSearch({ as: form === "table" ? form : "" })}
        />
      </div>
    </div>
  );
}
