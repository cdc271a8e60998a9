/** Notices. Those that several parts of a page may have in common are shown once. */

import { CircleAlert, Info, TriangleAlert } from "lucide-react";
import {
  createContext,
  type ReactNode,
  use,
  useId,
  useLayoutEffect,
  useMemo,
  useState,
  useSyncExternalStore,
} from "react";
import { sentence } from "../api/failure";
import { Store, useStore } from "../store";
import { escaped } from "../text/escapes";
import { codeParts } from "../text/names";
import { counted, listed } from "../text/numbers";
import { type NoticeContent, type Panel, type Posting, placementOf } from "./notice_board";

const ICONS = { info: Info, warning: TriangleAlert, bad: CircleAlert };
const MARKS: Partial<Record<NoticeContent["tone"], string>> = {
  bad: "See the error",
  warning: "See the warning",
};

class Board {
  readonly placement = new Store(placementOf([]));
  /** The element with the shared notices. */
  readonly element = { current: null as HTMLDivElement | null };
  readonly #postings = new Set<Posting>();

  /** Returns a function that removes the posting. */
  post(posting: Posting): () => void {
    this.#postings.add(posting);
    this.#place();
    return () => {
      this.#postings.delete(posting);
      this.#place();
    };
  }

  #place(): void {
    this.placement.set(placementOf([...this.#postings]));
  }
}

const BoardContext = createContext(new Board());
const PanelContext = createContext<Panel | undefined>(undefined);

/** Returns a message with the names and commands that it has between backticks as code. */
export function withCode(text: string): ReactNode[] {
  return codeParts(escaped(text)).map((part, index) =>
    // biome-ignore lint/suspicious/noArrayIndexKey: a name may occur twice.
    index % 2 ? <code key={index}>{part}</code> : part,
  );
}

/** A box for a notice that has only one place. Use `PageNotice` for any other. */
export function Notice({ tone, children }: { tone: keyof typeof ICONS; children: ReactNode }) {
  const Icon = ICONS[tone];
  return (
    <div className={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon aria-hidden />
      <div>{children}</div>
    </div>
  );
}

/** A page or a dialog. If it has several panels, it must contain `SharedNotices`. */
export function NoticeScope({ children }: { children: ReactNode }) {
  const [board] = useState(() => new Board());
  return (
    <BoardContext value={board}>
      <PanelContext value={undefined}>{children}</PanelContext>
    </BoardContext>
  );
}

/** The notices within it concern only the panel with this title. */
export function NoticePanel({ title, children }: { title?: string; children: ReactNode }) {
  const id = useId();
  const panel = useMemo(() => (title ? { id, title } : undefined), [id, title]);
  return <PanelContext value={panel}>{children}</PanelContext>;
}

/** Appears in its own place, unless another part of the page has the same notice. */
export function PageNotice(notice: NoticeContent) {
  const id = useId();
  const board = use(BoardContext);
  const panel = use(PanelContext);
  const content = JSON.stringify(notice);
  useLayoutEffect(
    () => board.post({ id, panel, notice: JSON.parse(content) }),
    [board, id, panel, content],
  );
  const { subscribe, get } = board.placement;
  const isHidden = useSyncExternalStore(subscribe, () => get().hidden.has(id));
  return !isHidden && <NoticeView notice={notice} />;
}

/** Shows the sentences or clauses of a response. */
export function PageNotices(props: { tone: NoticeContent["tone"]; texts: readonly string[] }) {
  const texts = new Set(props.texts.map(sentence));
  return [...texts].map((text) => <PageNotice key={text} tone={props.tone} text={text} />);
}

/** Shows the notices that several panels have in common. */
export function SharedNotices() {
  const board = use(BoardContext);
  const { shared } = useStore(board.placement);
  if (!shared.length) return null;
  return (
    <div ref={board.element} className="shared-notices" tabIndex={-1}>
      {shared.map(({ key, notice, panels }) => (
        <NoticeView key={key} notice={notice} panels={panels} />
      ))}
    </div>
  );
}

/** Marks a panel whose error or warning is among the `SharedNotices`, and leads there. */
export function NoticeMark() {
  const board = use(BoardContext);
  const panel = use(PanelContext);
  const { shared } = useStore(board.placement);
  const tone = shared.find(({ panels }) => panels.some(({ id }) => id === panel?.id))?.notice.tone;
  if (!tone || !MARKS[tone]) return null;
  return (
    <button
      type="button"
      className={`badge ${tone} notice-mark`}
      onClick={() => board.element.current?.focus()}
    >
      {MARKS[tone]}
    </button>
  );
}

/** A note folds the titles of its panels, to stay on one line. */
function NoticeView({ notice, panels }: { notice: NoticeContent; panels?: readonly Panel[] }) {
  const { tone, lead, text, details = [], link } = notice;
  const titles = panels?.map(({ title }) => `“${escaped(title)}”`).sort();
  const concerns = titles && (
    <p className="concerns">This concerns {listed(titles, titles.length)}.</p>
  );
  const folded = tone === "note" && panels;
  const summary = (
    <>
      {lead && <strong>{withCode(lead)} </strong>}
      {withCode(text)}
      {folded && (
        <>
          {" "}
          <span className="panel-count">({counted(folded.length, "panel")})</span>
        </>
      )}
    </>
  );
  const body = (
    <>
      {details.length || folded ? (
        <details>
          <summary>{summary}</summary>
          {details.map((paragraph) => (
            <p key={paragraph}>{withCode(paragraph)}</p>
          ))}
          {folded && concerns}
          {link && <a href={link.href}>{link.title}</a>}
        </details>
      ) : (
        summary
      )}
      {!folded && concerns}
    </>
  );
  if (tone !== "note") return <Notice tone={tone}>{body}</Notice>;
  return (
    <div className="search-note" role="note">
      {body}
    </div>
  );
}
