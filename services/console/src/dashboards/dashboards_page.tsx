/** The list of dashboards. */

import type { Dashboard } from "@millstream/v1/dashboard_service_pb";
import { UserName } from "../access/user_name";
import { href } from "../route";
import { escaped } from "../text/escapes";
import { counted, listed, UNKNOWN } from "../text/numbers";
import { ago } from "../text/times";
import { Card, Page } from "../ui/layout";
import { Loaded } from "../ui/states";
import { type Column, FilterBox, Table, useFilter } from "../ui/table";
import { useDashboards } from "./queries";

const COLUMNS: Column<Dashboard>[] = [
  {
    title: "Dashboard",
    sortKey: ({ name }) => name,
    cell: ({ name, panels }) => (
      <span className="described">
        <a className="name" href={href("dashboards", name)}>
          {escaped(name)}
        </a>
        <small>{escaped(listed(panels.map(({ title }) => title))) || "No panels"}</small>
      </span>
    ),
  },
  {
    title: "Owner",
    minor: true,
    sortKey: ({ owner }) => owner,
    cell: ({ builtIn, owner }) =>
      builtIn ? "built in" : <UserName user={owner.replace(/^User:/, "")} />,
  },
  {
    title: "Changed",
    minor: true,
    sortKey: ({ updatedMs }) => updatedMs,
    cell: ({ updatedMs }) => (updatedMs ? ago(updatedMs) : UNKNOWN),
  },
];

export function DashboardsPage() {
  const matches = useFilter();
  return (
    <Page title="Dashboards">
      <Loaded query={useDashboards()}>
        {(all) => (
          <Card
            title={counted(all.length, "dashboard")}
            aside={<FilterBox label="Filter the dashboards" />}
          >
            <Table
              name="dashboards"
              columns={COLUMNS}
              rows={all.filter(({ name }) => matches(name))}
              rowKey={({ name }) => name}
              empty="No dashboard matches the filter."
            />
          </Card>
        )}
      </Loaded>
      <p className="muted">
        To start your own, copy the overview, or choose <b>Add to dashboard</b> on any result of the
        Logs page.
      </p>
    </Page>
  );
}
