/** One card of a dashboard. */

import {
  type DashboardPanel,
  DashboardPanelKind as Kind,
} from "@millstream/v1/dashboard_service_pb";
import type { SearchProgress } from "@millstream/v1/search_service_pb";
import { Search } from "lucide-react";
import { memo, type ReactNode, useId } from "react";
import { narrowed } from "../../logs/model/query";
import { ScanProgress } from "../../logs/results/scan_states";
import { href } from "../../route";
import type { Store } from "../../store";
import { escaped } from "../../text/escapes";
import { NoticeMark, NoticePanel } from "../../ui/notices";
import { usePacedStore } from "../../ui/pace";
import { formParams } from "../model/panel";
import type { Round, Scope } from "../use_round";
import { FiringAlerts } from "./firing_alerts";
import { logsHref } from "./parts";
import { SearchResult } from "./search_result";
import { specIn, useResult } from "./use_result";

interface Props {
  panel: DashboardPanel;
  index: number;
  scope: Scope;
  /** Missing until the broker has checked the filter. */
  round?: Round;
  /** The buttons that edit the panel. */
  controls: ReactNode;
}

/** The results of the other panels do not render it again. */
export const Panel = memo(function Panel(props: Props) {
  const name = `panel${props.index + 1}`;
  if (props.panel.kind !== Kind.ALERTS) return <SearchPanel {...props} name={name} />;
  return (
    <Frame {...props} link={{ to: href("alerts"), label: "Show all rules" }}>
      <FiringAlerts name={name} />
    </Frame>
  );
});

function SearchPanel({ name, ...props }: Props & { name: string }) {
  const { panel, scope, round } = props;
  const { result, progress } = useResult(panel, round);
  // A panel of routes chooses its query and its statistic itself.
  const found = result?.part;
  const form = { ...formParams(panel), stat: found?.view.statistic ?? panel.statistic };
  const spec = round
    ? specIn(panel, round)
    : { ...scope, topics: panel.topics, query: narrowed(panel.query, scope.query) };
  const to = logsHref(found?.spec ?? spec, form);
  return (
    <Frame {...props} link={{ to, label: `Open ${escaped(panel.title)} as a search` }}>
      {!result && <Progress store={progress} />}
      <div className="view">
        <SearchResult panel={panel} result={result} name={name} />
      </div>
    </Frame>
  );
}

function Progress({ store }: { store: Store<SearchProgress | undefined> }) {
  return <ScanProgress progress={usePacedStore(store)} />;
}

function Frame(props: Props & { link: { to: string; label: string }; children: ReactNode }) {
  const { panel, link } = props;
  const titleId = useId();
  return (
    <section className="card panel" data-kind={Kind[panel.kind]} aria-labelledby={titleId}>
      <NoticePanel title={panel.title}>
        <header>
          <h2 id={titleId}>{escaped(panel.title)}</h2>
          <div className="actions">
            <NoticeMark />
            {props.controls}
            <a
              className="button quiet square"
              href={link.to}
              aria-label={link.label}
              title={link.label}
            >
              <Search aria-hidden />
            </a>
          </div>
        </header>
        {props.children}
      </NoticePanel>
    </section>
  );
}
