/** A table that can be sorted, and shows long lists in pages. Both are kept in the URL. */

import { ChevronDown, ChevronLeft, ChevronRight, ChevronUp, Search } from "lucide-react";
import { type ReactNode, useRef } from "react";
import { setParams, useRoute } from "../route";
import { compareNumbers, count, isNumber } from "../text/numbers";
import { Button } from "./button";

const PAGE_ROWS = 50;
const COLLATOR = new Intl.Collator("en", { numeric: true });

type SortKey = string | number | bigint | undefined;

export interface Column<T> {
  title: string;
  /** Explains the title in a tooltip. */
  hint?: string;
  cell: (row: T) => ReactNode;
  sortKey?: (row: T) => SortKey;
  /** Numbers are aligned to the right, and sorted in descending order first. */
  numeric?: boolean;
  /** The column is hidden on a narrow screen. */
  minor?: boolean;
  /** The title is only for screen readers. */
  untitled?: boolean;
}

interface Props<T> {
  /** Describes the table, and distinguishes its parameters in the URL. */
  name: string;
  columns: Column<T>[];
  rows: readonly T[];
  rowKey: (row: T) => string | number;
  /** The title of a column. A leading `-` reverses the order. */
  sort?: string;
  empty: ReactNode;
  /** Returns the content that replaces a row's cells from the column `from` on, if it has any. */
  merged?: { from: number; cell: (row: T) => ReactNode };
}

/** A missing key comes first, then the numbers, and then the other texts. */
function compare(a: SortKey, b: SortKey): number {
  const rank = (key: SortKey) => (key === undefined ? 0 : isNumber(String(key)) ? 1 : 2);
  const byValue = rank(a) === 1 ? compareNumbers : COLLATOR.compare;
  return rank(a) - rank(b) || byValue(String(a), String(b));
}

function classOf<T>(column: Column<T>): string {
  return `${column.numeric ? "numeric" : ""} ${column.minor ? "minor" : ""}`;
}

export function Table<T>({ name, columns, rows, rowKey, empty, merged, ...props }: Props<T>) {
  const { params } = useRoute();
  const top = useRef<HTMLElement>(null);
  if (!rows.length) return <div className="table-empty">{empty}</div>;

  const [sortParam, pageParam] = [`${name}.sort`, `${name}.page`];
  const sort = params.get(sortParam) ?? props.sort ?? "";
  const sign = sort.startsWith("-") ? -1 : 1;
  const sortedBy = columns.find((column) => column.title === sort.replace(/^-/, ""));
  const key = sortedBy?.sortKey;
  const sorted = key ? rows.toSorted((a, b) => sign * compare(key(a), key(b))) : rows;
  const pages = Math.ceil(rows.length / PAGE_ROWS);
  const page = Math.max(1, Math.min(pages, Math.floor(Number(params.get(pageParam))) || 1));
  const shown = sorted.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS);

  function turn(step: number) {
    setParams({ [pageParam]: String(page + step) });
    top.current?.scrollTo({ top: 0 });
    top.current?.scrollIntoView();
  }

  function heading(column: Column<T>) {
    if (column.untitled) return <span className="visually-hidden">{column.title}</span>;
    if (!column.sortKey) return column.title;
    const descending = column === sortedBy ? sign > 0 : column.numeric;
    const next = `${descending ? "-" : ""}${column.title}`;
    return (
      <button type="button" onClick={() => setParams({ [sortParam]: next, [pageParam]: "" })}>
        {column.title}
        {column === sortedBy &&
          (sign > 0 ? <ChevronUp aria-hidden /> : <ChevronDown aria-hidden />)}
      </button>
    );
  }

  function cells(row: T) {
    const rest = merged?.cell(row);
    const own = rest ? columns.slice(0, merged?.from) : columns;
    return (
      <>
        {own.map((column) => (
          <td key={columns.indexOf(column)} className={classOf(column)}>
            {column.cell(row)}
          </td>
        ))}
        {rest && <td colSpan={columns.length - own.length}>{rest}</td>}
      </>
    );
  }

  return (
    <>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users must be able to scroll it. */}
      <section ref={top} className="table" tabIndex={0} aria-label={`Table of ${name}`}>
        <table>
          <thead>
            <tr>
              {columns.map((column) => (
                <th
                  key={columns.indexOf(column)}
                  className={classOf(column)}
                  title={column.hint}
                  aria-sort={
                    column === sortedBy ? (sign > 0 ? "ascending" : "descending") : undefined
                  }
                >
                  {heading(column)}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map((row) => (
              <tr key={rowKey(row)}>{cells(row)}</tr>
            ))}
          </tbody>
        </table>
      </section>
      {pages > 1 && (
        <div className="pager">
          {count((page - 1) * PAGE_ROWS + 1)}–{count((page - 1) * PAGE_ROWS + shown.length)} of{" "}
          {count(rows.length)}
          <Button
            icon={ChevronLeft}
            label="Previous page"
            disabled={page === 1}
            onClick={() => turn(-1)}
          />
          <Button
            icon={ChevronRight}
            label="Next page"
            disabled={page === pages}
            onClick={() => turn(1)}
          />
        </div>
      )}
    </>
  );
}

/** Returns a test for the text in the page's filter box. */
export function useFilter(): (text: string) => boolean {
  const wanted = useRoute().params.get("filter")?.trim().toLowerCase() ?? "";
  return (text) => text.toLowerCase().includes(wanted);
}

export function FilterBox({ label }: { label: string }) {
  return (
    <label className="filter-box">
      <Search aria-hidden />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        data-shortcut="/"
        value={useRoute().params.get("filter") ?? ""}
        onChange={(event) => setParams({ filter: event.target.value })}
      />
    </label>
  );
}
