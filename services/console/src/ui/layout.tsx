/** The building blocks of a page. */

import { ChevronRight } from "lucide-react";
import { type ReactNode, useEffect } from "react";
import { href, hrefWith } from "../route";
import { escaped } from "../text/escapes";
import { NoticeMark, NoticePanel, NoticeScope, SharedNotices } from "./notices";

export type Tone = "ok" | "warning" | "bad" | "neutral" | "accent";

export function useTitle(title: string): void {
  useEffect(() => {
    document.title = `${title} · Millstream`;
  }, [title]);
}

interface PageProps {
  title: string;
  /** The list that this page belongs to. */
  parent?: { page: string; title: string };
  badge?: ReactNode;
  actions?: ReactNode;
  /** The children contain `SharedNotices`, which otherwise precede them. */
  placesNotices?: boolean;
  children: ReactNode;
}

export function Page({ title, parent, badge, actions, placesNotices, children }: PageProps) {
  useTitle(escaped(title));
  return (
    <div className="page">
      <header className="page-header">
        <div className="page-title">
          {parent && (
            <>
              <a href={href(parent.page)}>{parent.title}</a>
              <ChevronRight aria-hidden />
            </>
          )}
          <h1>{escaped(title)}</h1>
          {badge}
        </div>
        <div className="actions">{actions}</div>
      </header>
      <NoticeScope>
        {!placesNotices && <SharedNotices />}
        {children}
      </NoticeScope>
    </div>
  );
}

export function Card(props: { title?: string; aside?: ReactNode; children: ReactNode }) {
  return (
    <section className="card">
      <NoticePanel title={props.title}>
        {(props.title || props.aside) && (
          <header>
            {props.title && <h2>{props.title}</h2>}
            <NoticeMark />
            {props.aside}
          </header>
        )}
        {props.children}
      </NoticePanel>
    </section>
  );
}

export function Stats({ children }: { children: ReactNode }) {
  return <dl className="stats">{children}</dl>;
}

export function Stat(props: { name: string; value: ReactNode; note?: ReactNode; tone?: Tone }) {
  return (
    <div>
      <dt>{props.name}</dt>
      <dd className={`value ${props.tone ?? ""}`}>{props.value}</dd>
      {props.note && <dd className="note">{props.note}</dd>}
    </div>
  );
}

export function Badge({ tone, children }: { tone: Tone; children: ReactNode }) {
  return <span className={`badge ${tone}`}>{children}</span>;
}

/** Links that switch the parameter `tab`. */
export function Tabs({ titles, current }: { titles: Record<string, string>; current: string }) {
  return (
    <nav className="tabs" aria-label="Sections">
      {Object.entries(titles).map(([tab, title]) => (
        <a
          key={tab}
          href={hrefWith({ tab, filter: "" })}
          aria-current={tab === current ? "page" : undefined}
        >
          {title}
        </a>
      ))}
    </nav>
  );
}

interface LinksProps {
  /** A function if the names belong to different pages. */
  page: string | ((name: string) => string);
  names: readonly string[];
}

/** Links to the first few topics, groups or queues of a list. */
export function Links({ page, names }: LinksProps) {
  const shown = names.slice(0, 2);
  if (!names.length) return <span className="muted">none</span>;
  return (
    <span className="links">
      {shown.map((name) => (
        <a key={name} href={href(typeof page === "string" ? page : page(name), name)}>
          {escaped(name)}
        </a>
      ))}
      {names.length > shown.length && <span className="muted">+{names.length - shown.length}</span>}
    </span>
  );
}

/** A horizontal bar that repeats a number which is also shown as text. */
export function Meter({ fraction, tone = "neutral" }: { fraction: number; tone?: Tone }) {
  return (
    <span className={`meter ${tone}`} aria-hidden>
      <span style={{ width: `${Math.min(1, fraction || 0) * 100}%` }} />
    </span>
  );
}
