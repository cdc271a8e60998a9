/** Shows which lines fill the disk. */

import { useState } from "react";
import { valueName } from "../logs/chart/series";
import { LOG_TOPICS, topicList } from "../logs/model/query";
import { ALL_SPANS } from "../logs/model/spans";
import { ScanNotices, ScanProgress, Unfinished } from "../logs/results/scan_states";
import { DropButton } from "../policies/drop_button";
import { type Draft, dropDraft } from "../policies/model/definition";
import { PolicyDialog } from "../policies/policy_dialog";
import { RemovalNote } from "../policies/removal_note";
import { href, type Params, setParams, useRoute } from "../route";
import { bytes, count, counted, percent } from "../text/numbers";
import { Choice } from "../ui/fields";
import { Card, Meter, Page, Stat, Stats } from "../ui/layout";
import { type Column, Table } from "../ui/table";
import { DailyBars } from "./daily_bars";
import { DAYS, growthText, hasDoubled, type Volume } from "./model";
import { useUsage } from "./use_usage";
import "../styles/usage.css";

// A large group is mostly noise, but its warnings and errors are not.
const SPARING_WARNINGS = "NOT level>=warning";

const TITLES = { service: "Service", level: "Level", topic: "Topic", pattern: "Pattern" };
const FIELDS = { service: "service", level: "level", topic: "@topic", pattern: "@pattern" };

type Grouping = keyof typeof TITLES;

export function UsagePage() {
  const { params } = useRoute();
  const wanted = params.get("by") ?? "";
  const grouping = Object.hasOwn(TITLES, wanted) ? (wanted as Grouping) : "service";
  const named = topicList(params.get("topics") ?? "");
  const topics = named.length ? named : [LOG_TOPICS];
  const { range, scan, rows, total, hasWholeDay } = useUsage(topics, FIELDS[grouping]);
  const [draft, setDraft] = useState<Draft>();

  const isComplete = scan.activity === "idle";
  const drop: Column<Volume> = {
    title: "Actions",
    cell: ({ value, condition }) => (
      <DropButton
        onClick={() =>
          setDraft(
            grouping === "topic"
              ? dropDraft(value, [value], SPARING_WARNINGS)
              : dropDraft(
                  value,
                  topics,
                  grouping === "level" ? condition : `${condition} ${SPARING_WARNINGS}`,
                ),
          )
        }
      />
    ),
    numeric: true,
    untitled: true,
  };
  const search = { topics: topics.join(","), ...range };
  return (
    <Page title="Usage" actions={<TopicsBox key={search.topics} topics={search.topics} />}>
      <ScanNotices scan={scan} topics={topics} />
      <Totals total={isComplete ? total : undefined} hasWholeDay={hasWholeDay} />
      <Card
        title={`The last ${DAYS} days`}
        aside={
          <Choice
            label="Group by"
            options={TITLES}
            value={grouping}
            onChange={(by) => setParams({ by, "usage.sort": "", "usage.page": "" })}
          />
        }
      >
        {scan.activity === "running" && <ScanProgress progress={scan.progress} />}
        {isComplete ? (
          <div className="usage">
            <Table
              name="usage"
              columns={[...columnsFor(grouping, total, search), drop]}
              rows={rows}
              rowKey={({ condition }) => condition}
              sort="-Share"
              empty={`These topics have no lines from the last ${DAYS} days.`}
            />
          </div>
        ) : (
          <Unfinished scan={scan} />
        )}
      </Card>
      {scan.progress?.cut && (
        <p className="muted">
          Only the {count(scan.progress.cut.returnedSeries)} largest
          {scan.progress.cut.totalSeries ? ` of ${count(scan.progress.cut.totalSeries)}` : ""}{" "}
          groups are listed.
        </p>
      )}
      <RemovalNote policies={scan.progress?.removingPolicies ?? []} />
      {draft && <PolicyDialog initial={draft} onClose={() => setDraft(undefined)} />}
    </Page>
  );
}

function TopicsBox({ topics }: { topics: string }) {
  const [typed, setTyped] = useState(topics);
  const apply = () => setParams({ topics: typed });
  return (
    <label className="usage-topics">
      Topics
      <input
        value={typed}
        autoCapitalize="off"
        spellCheck={false}
        onChange={({ target }) => setTyped(target.value)}
        onBlur={apply}
        onKeyDown={({ key }) => key === "Enter" && apply()}
      />
    </label>
  );
}

function Totals({ total, hasWholeDay }: { total?: Volume; hasWholeDay: boolean }) {
  const period = !total || hasWholeDay ? "per day" : "so far";
  return (
    <Stats>
      <Stat name={`Bytes ${period}`} value={bytes(total?.bytesPerDay)} note="Before compression" />
      <Stat name={`Lines ${period}`} value={count(total?.linesPerDay)} />
      <Stat name="Last 24 hours" value={bytes(total?.dailyBytes.at(-1))} />
      <Stat
        name="Trend"
        value={growthText(total?.growth)}
        note="Last 24 hours against the earlier daily average"
      />
    </Stats>
  );
}

function columnsFor(grouping: Grouping, total: Volume, search: Params): Column<Volume>[] {
  const shareOf = ({ sizeBytes }: Volume) => sizeBytes / total.sizeBytes;
  return [
    {
      title: TITLES[grouping],
      cell: ({ value, condition }) => (
        <a className="name" href={href("logs", "", { ...search, q: condition, ...ALL_SPANS })}>
          {grouping === "pattern" ? <code>{valueName(value)}</code> : valueName(value)}
        </a>
      ),
      sortKey: ({ value }) => value,
    },
    {
      title: "Per day",
      cell: ({ bytesPerDay, linesPerDay }) => (
        <span className="figure">
          <b>{bytes(bytesPerDay)}</b>
          <small>{linesText(linesPerDay)}</small>
        </span>
      ),
      sortKey: ({ bytesPerDay }) => bytesPerDay,
      numeric: true,
    },
    {
      title: "Share",
      cell: (group) => (
        <>
          {percent(shareOf(group))}
          <Meter fraction={shareOf(group)} />
        </>
      ),
      sortKey: ({ sizeBytes }) => sizeBytes,
      numeric: true,
      minor: true,
    },
    {
      title: "Trend",
      cell: ({ dailyBytes, growth }) => (
        <span className="usage-trend">
          <DailyBars dailyBytes={dailyBytes} />
          <span className={hasDoubled(growth) ? "rising" : "muted"}>{growthText(growth)}</span>
        </span>
      ),
      sortKey: ({ growth }) => growth && Math.min(growth, Number.MAX_VALUE),
      numeric: true,
    },
  ];
}

function linesText(perDay: number): string {
  return perDay < 1 ? "<1 line" : counted(Math.round(perDay), "line");
}
