/** The figure of each group over the whole time range. */

import type { SearchCount } from "@millstream/v1/search_service_pb";
import type { Params } from "../../route";
import { escaped } from "../../text/escapes";
import { count, percent } from "../../text/numbers";
import { Meter } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import type { View } from "../model/view";
import { routeExample } from "../trace/model";
import { figureOf, valueName } from "./series";
import { digitsOf, figureWriter, statisticLabel } from "./statistics";

interface Props {
  groups: readonly SearchCount[];
  /** As for `Table`. */
  name: string;
  /** Returns the address of the lines of a group. */
  hrefOf: (condition: string, more: Params) => string;
  actions?: Column<SearchCount>[];
  view: View;
}

export function GroupTable({ groups, name, hrefOf, actions = [], view }: Props) {
  const { groupBy, statistic } = view;
  const size = (group: SearchCount) => Math.abs(figureOf(group) ?? 0);
  const largest = Math.max(...groups.map(size));
  const columns: Column<SearchCount>[] = (groupBy.length ? groupBy : ["Group"]).map(
    (field, index) => ({
      title: escaped(field),
      sortKey: ({ values }) => values[index],
      cell(group) {
        const text = <code>{valueName(group.values[index] ?? "All lines")}</code>;
        return index ? (
          text
        ) : (
          <a href={hrefOf(group.condition, routeExample(group, view))}>{text}</a>
        );
      },
    }),
  );
  columns.push({
    title: "Bar",
    untitled: true,
    minor: true,
    cell: (group) => <Meter fraction={size(group) / largest} />,
  });
  if (statistic) {
    const write = figureWriter(groups, statistic);
    columns.push({
      title: escaped(statisticLabel(statistic)),
      numeric: true,
      sortKey: (group) => digitsOf(group.statistics[0]),
      cell: (group) => <b>{write(group)}</b>,
    });
  }
  columns.push(
    {
      title: "Lines",
      numeric: true,
      sortKey: (group) => group.count,
      cell: (group) => count(group.count),
    },
    {
      title: statistic ? "Share of lines" : "Share",
      numeric: true,
      minor: true,
      cell: (group) => percent(Number(group.count) / Number(group.bucketTotal)),
    },
    ...actions,
  );
  return (
    <Table
      name={name}
      columns={columns}
      rows={groups}
      rowKey={({ condition }) => condition}
      empty="No lines were counted."
    />
  );
}
