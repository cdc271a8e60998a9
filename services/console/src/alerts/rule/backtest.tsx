/** Shows when a rule would have fired. */

import {
  AlertKind,
  type AlertRule,
  type AlertSuggestion,
  type TestAlertRuleResponse,
} from "@millstream/v1/alert_service_pb";
import { skipToken, useQuery } from "@tanstack/react-query";
import { History } from "lucide-react";
import { useEffect, useEffectEvent, useState } from "react";
import { testAlertRule } from "../../api/clients";
import { counted, duration } from "../../text/numbers";
import { period } from "../../text/times";
import { Button } from "../../ui/button";
import { Notice } from "../../ui/notices";
import { Loaded, Warnings } from "../../ui/states";
import { measuresLines } from "../kinds";
import { measureText } from "../wording";
import { Firings } from "./firings";

const PERIODS = { "1h": "Last hour", "1d": "Last day", "7d": "Last 7 days" };

interface Props {
  /** Returns the rule, given the data of the surrounding form, if there is one. */
  rule: (form: FormData) => AlertRule;
  /** Changes with the rule's condition, which cancels the test and discards its result. */
  version: string;
  onFailure?: (error: unknown) => void;
  /** Puts a suggestion into the rule's form. It is missing if the user may not change the rule. */
  onApply?: (suggestion: AlertSuggestion) => void;
}

export function Backtest({ rule, version, onFailure, onApply }: Props) {
  const [since, setSince] = useState("1d");
  const [started, setStarted] = useState<{ form: FormData; version: string; atMs: number }>();
  const test = started?.version === version ? started : undefined;
  const query = useQuery({
    queryKey: ["backtest", test?.atMs, since],
    queryFn: test
      ? async ({ signal }) => {
          const value = rule(test.form);
          const result = await testAlertRule(
            { subject: { case: "rule", value }, since },
            { signal },
          );
          return { rule: value, result };
        }
      : skipToken,
    refetchInterval: false,
    staleTime: "static",
    gcTime: 0,
  });
  const reportFailure = useEffectEvent((error: Error) => onFailure?.(error));
  useEffect(() => {
    if (query.error) reportFailure(query.error);
  }, [query.error]);
  return (
    <div className="form backtest">
      <div className="actions">
        <Button
          icon={History}
          onClick={({ currentTarget }) =>
            setStarted({
              form: new FormData(currentTarget.form ?? undefined),
              version,
              atMs: Date.now(),
            })
          }
        >
          Test against the past
        </Button>
        <select
          aria-label="Period of the test"
          value={since}
          onChange={(event) => setSince(event.target.value)}
        >
          {Object.entries(PERIODS).map(([value, title]) => (
            <option key={value} value={value}>
              {title}
            </option>
          ))}
        </select>
      </div>
      {test && (
        <Loaded query={query}>{(tested) => <Result {...tested} onApply={onApply} />}</Loaded>
      )}
    </div>
  );
}

interface ResultProps extends Pick<Props, "onApply"> {
  rule: AlertRule;
  result: TestAlertRuleResponse;
}

function Result({ rule, result, onApply }: ResultProps) {
  const { firings, firingsTotal, peakValue, suggestion } = result;
  const extreme = rule.kind === AlertKind.BELOW ? "lowest" : "highest";
  return (
    <>
      {result.isIncomplete && (
        <Notice tone="bad">Some lines could not be counted, so this result may be wrong.</Notice>
      )}
      <Warnings texts={result.warnings} />
      {suggestion && <Suggestion suggestion={suggestion} onApply={onApply} />}
      <div className="preview">
        <p role="status">
          <b>
            The rule would{" "}
            {firingsTotal ? `have fired ${counted(firingsTotal, "time")}` : "not have fired"}
          </b>{" "}
          from {period(Number(result.sinceMs), Number(result.untilMs))}.
          {measuresLines(rule.kind) &&
            peakValue !== undefined &&
            ` The ${extreme} value was ${measureText(peakValue, rule, result.exactPeakValue)}.`}
        </p>
        {firings.length > 0 && (
          <Firings rule={rule} firings={firings} total={firingsTotal} view="test" />
        )}
      </div>
    </>
  );
}

function Suggestion({
  suggestion,
  onApply,
}: { suggestion: AlertSuggestion } & Pick<Props, "onApply">) {
  const { forMs, keepFiringMs, firingsTotal } = suggestion;
  const changes = [
    forMs > 0 && `fired after ${duration(forMs)}`,
    keepFiringMs > 0 && `kept firing for ${duration(keepFiringMs)}`,
  ];
  return (
    <Notice tone="info">
      <div className="backtest-suggestion">
        <p>
          The rule flaps. If it {changes.filter(Boolean).join(" and ")}, it would have fired{" "}
          {counted(firingsTotal, "time")}.
        </p>
        {onApply && <Button onClick={() => onApply(suggestion)}>Use these values</Button>}
      </div>
    </Notice>
  );
}
