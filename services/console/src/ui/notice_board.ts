/**
 * Decides where a page shows each notice, so that identical notices appear once.
 *
 * Every part of a page posts its notices without knowing of the others. For example, three panels
 * post that the partition `logs:0` could not be searched. None of them shows that notice then: the
 * page shows it above the panels with their titles, and each of the three gets a mark.
 */

export interface NoticeContent {
  /** A note is a quiet line without a box. */
  tone: "bad" | "warning" | "info" | "note";
  /** A first sentence, in bold. */
  lead?: string;
  /** Names and commands are between backticks, here and in the other texts. */
  text: string;
  /** Folded paragraphs. */
  details?: readonly string[];
  /** Follows the `details`. */
  link?: { href: string; title: string };
}

/** A card or another part of a page that has a title. */
export interface Panel {
  id: string;
  title: string;
}

export interface Posting {
  id: string;
  notice: NoticeContent;
  /** Undefined if the notice concerns the whole page. */
  panel?: Panel;
}

export interface SharedNotice {
  key: string;
  notice: NoticeContent;
  panels: Panel[];
}

export interface Placement {
  /** The ids of the postings that are shown elsewhere. */
  hidden: ReadonlySet<string>;
  /** The notices of several panels, the most severe first. */
  shared: readonly SharedNotice[];
}

const TONES = ["bad", "warning", "info", "note"];

/** Notices are identical if they say the same, even in different tones. */
function noticeKey({ lead = "", text, details = [] }: NoticeContent): string {
  return JSON.stringify([lead, text, details]);
}

function bySeverity(a: { notice: NoticeContent }, b: { notice: NoticeContent }): number {
  return TONES.indexOf(a.notice.tone) - TONES.indexOf(b.notice.tone);
}

export function placementOf(postings: readonly Posting[]): Placement {
  const byKey = new Map<string, [Posting, ...Posting[]]>();
  for (const posting of postings.toSorted(bySeverity)) {
    const key = noticeKey(posting.notice);
    byKey.set(key, [...(byKey.get(key) ?? []), posting] as [Posting, ...Posting[]]);
  }
  const hidden = new Set<string>();
  const shared: SharedNotice[] = [];
  for (const [key, identical] of byKey) {
    const panels = new Map(identical.flatMap(({ panel }) => (panel ? [[panel.id, panel]] : [])));
    const ofPage = identical.find(({ panel }) => !panel);
    const shown = ofPage ?? (panels.size === 1 ? identical[0] : undefined);
    if (!shown) shared.push({ key, notice: identical[0].notice, panels: [...panels.values()] });
    for (const posting of identical) if (posting !== shown) hidden.add(posting.id);
  }
  // The order must not depend on which search has responded first.
  shared.sort((a, b) => bySeverity(a, b) || a.key.localeCompare(b.key));
  return { hidden, shared };
}
