/** One dashboard. */

import type { Dashboard } from "@millstream/v1/dashboard_service_pb";
import { LayoutDashboard } from "lucide-react";
import { useRef, useState } from "react";
import { useFailure } from "../api/queries";
import { href, useRoute } from "../route";
import { counted } from "../text/numbers";
import { Card, Page } from "../ui/layout";
import { Notice, SharedNotices } from "../ui/notices";
import { Empty, Loaded } from "../ui/states";
import { DashboardActions } from "./actions";
import { panelKeys } from "./model/panel";
import { PanelControls } from "./panel/controls";
import { Panel } from "./panel/panel";
import { useDashboards } from "./queries";
import { ScopeBar, scopeOf } from "./scope_bar";
import { type Scope, useRound } from "./use_round";
import "../styles/dashboards.css";

const PARENT = { page: "dashboards", title: "Dashboards" };

export function DashboardPage({ name }: { name: string }) {
  const { params } = useRoute();
  const query = useDashboards(name);
  const [isEditing, setIsEditing] = useState(false);
  const editButton = useRef<HTMLButtonElement>(null);
  const dashboard = query.data?.[0];
  const shown = dashboard && { dashboard, scope: scopeOf(dashboard, params), isEditing };
  // The dialog that made the change closes first.
  const keepFocus = () => void setTimeout(() => editButton.current?.focus());
  return (
    <Page
      title={name}
      parent={PARENT}
      placesNotices
      actions={
        shown && <DashboardActions {...shown} onEditing={setIsEditing} editButton={editButton} />
      }
    >
      <Loaded query={query}>{() => shown && <Panels {...shown} onReplaced={keepFocus} />}</Loaded>
    </Page>
  );
}

interface Props {
  dashboard: Dashboard;
  scope: Scope;
  isEditing: boolean;
  onReplaced: () => void;
}

function Panels({ dashboard, scope, isEditing, onReplaced }: Props) {
  const { panels, hiddenPanels } = dashboard;
  const { round, isBusy } = useRound(scope);
  const failure = useFailure(round);
  const keys = panelKeys(panels);
  return (
    <>
      <ScopeBar
        dashboard={dashboard}
        scope={scope}
        round={round.data}
        isBusy={isBusy}
        onRefresh={() => void round.refetch()}
      />
      <SharedNotices />
      {hiddenPanels > 0 && (
        <Notice tone="info">
          {counted(hiddenPanels, "panel is", "panels are")} hidden, because you may not read all of
          the topics.
        </Notice>
      )}
      {!panels.length && (
        <Card>
          <Empty icon={LayoutDashboard} title="This dashboard has no panels">
            <p>
              Run a search on the <a href={href("logs")}>Logs page</a>, and choose Add to dashboard.
            </p>
          </Empty>
        </Card>
      )}
      {failure && <Loaded query={round}>{() => null}</Loaded>}
      {(round.data || !failure) && (
        // The figures of another filter or time range must not linger.
        <div key={JSON.stringify(scope)} className="panels">
          {panels.map((panel, index) => (
            <Panel
              key={keys[index]}
              panel={panel}
              index={index}
              scope={scope}
              round={round.data}
              controls={
                isEditing && (
                  <PanelControls
                    dashboard={dashboard.name}
                    panelKey={keys[index] ?? ""}
                    title={panel.title}
                    isFirst={index === 0}
                    isLast={index === panels.length - 1}
                    onReplaced={onReplaced}
                  />
                )
              }
            />
          ))}
        </div>
      )}
    </>
  );
}
