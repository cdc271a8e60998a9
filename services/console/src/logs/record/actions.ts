/** What a click on a line can do to the page around it. */

import { createContext } from "react";
import type { Line } from "../model/line";

export interface LineActions {
  /** Adds a term to the query. */
  filter: (term: string) => void;
  extractFields: (line: Line) => void;
  showSurroundings: (line: Line) => void;
  /** `id` is the line's trace id or request id. */
  showTrace: (id: string, line: Line) => void;
}

// The logs page always provides the value.
export const LineActionsContext = createContext(null as unknown as LineActions);
