/** A field in the sidebar, with its most frequent values. */

import type { FieldSummary } from "@millstream/v1/search_fields_pb";
import { ChartColumn, ChevronRight, CircleMinus, Columns3 } from "lucide-react";
import { type CSSProperties, memo, use } from "react";
import { escaped, oneLine } from "../../text/escapes";
import { compact, count, counted, percent } from "../../text/numbers";
import { Button } from "../../ui/button";
import { statisticText } from "../chart/statistics";
import { classOf } from "../model/levels";
import { isMeasure } from "../model/ranking";
import { joinNames, toggled, type View } from "../model/view";
import { changeSearch, showColumns } from "../navigation";
import { LineActionsContext } from "../record/actions";

const VALUE_LENGTH_MAX = 200;

interface Props {
  field: FieldSummary;
  totalLines: number;
  view: View;
  isOpen: boolean;
  onToggle: (name: string) => void;
  onLeave?: () => void;
}

/** The progress of the page's scans does not render it again. */
export const FieldEntry = memo(function FieldEntry(props: Props) {
  const { field, totalLines, view, isOpen, onToggle, onLeave } = props;
  const { filter } = use(LineActionsContext);
  const name = escaped(field.name);
  const by = joinNames([field.name]);
  const chart = isMeasure(field) ? { stat: statisticText("p95", field.name) } : { by };
  const leaving = (change: () => void) => () => {
    onLeave?.();
    change();
  };
  const others = Number(field.distinctValues) - field.values.length;
  const [first] = field.values;
  // With arrays, a value can be in every line and still not be the only one.
  const isConstant = field.distinctValues === 1n && Number(first?.count) === totalLines;
  const shared = first && isConstant && oneLine(first.value, VALUE_LENGTH_MAX);
  return (
    <li className="field-entry">
      <div>
        <button
          type="button"
          aria-expanded={isOpen}
          title={`${name}: ${field.types.join(", ")}`}
          onClick={() => onToggle(field.name)}
        >
          <ChevronRight aria-hidden />
          <span>{name}</span>
        </button>
        {shared && !isOpen ? (
          <code title={`All lines have the value ${shared}`}>{shared}</code>
        ) : (
          <small title="The share of the lines that have this field">
            {field.linesError > 0 && "≥"}
            {percent(Number(field.lines) / totalLines)}
          </small>
        )}
        <span className="filters">
          <Button
            kind="quiet"
            icon={Columns3}
            label={`Show ${name} as a column`}
            disabled={field.name === "message"}
            aria-pressed={view.columns.includes(field.name)}
            onClick={leaving(() => showColumns(toggled(view.columns, field.name)))}
          />
          <Button
            kind="quiet"
            icon={ChartColumn}
            label={`Chart ${name}`}
            onClick={leaving(() => changeSearch({ tab: "chart", live: "", ...chart }))}
          />
        </span>
      </div>
      {isOpen && (
        <ol aria-label={`Values of ${name}`}>
          {field.values.map(({ value, count: lines, countError, condition }) => {
            const text = oneLine(value, VALUE_LENGTH_MAX) || "(empty)";
            const bar = {
              "--share": `${(100 * Number(lines)) / Number(field.lines || lines)}%`,
              "--bar": field.name === "level" ? `var(--level-${classOf(value)})` : undefined,
            } as CSSProperties;
            const figure = `${countError ? "≥" : ""}${compact(Number(lines))}`;
            const amount = countError
              ? `${count(lines)} to ${count(lines + countError)} lines`
              : counted(lines, "line");
            return (
              <li key={condition}>
                <button
                  type="button"
                  style={bar}
                  aria-label={`Show only ${name} ${text}: ${figure}`}
                  title={`${text}: ${amount}`}
                  onClick={leaving(() => filter(condition))}
                >
                  <span>{text}</span> <small>{figure}</small>
                </button>
                <span className="filters">
                  <Button
                    kind="quiet"
                    icon={CircleMinus}
                    label={`Exclude ${name} ${text}`}
                    onClick={leaving(() => filter(`NOT ${condition}`))}
                  />
                </span>
              </li>
            );
          })}
        </ol>
      )}
      {isOpen && (others > 0 || field.countError > 0) && (
        <button
          type="button"
          className="more-values"
          onClick={leaving(() =>
            changeSearch({ tab: "chart", live: "", stat: "", by, as: "table", top: "100" }),
          )}
        >
          {field.countError ? "Approximate. Count the values" : counted(others, "more value")}
        </button>
      )}
    </li>
  );
});
