import { useEffect, useState } from "react";

/** True once `text` has not changed for `pauseMs`. */
export function useIsSettled(text: string, pauseMs = 150): boolean {
  const [settled, setSettled] = useState(text);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), pauseMs);
    return () => clearTimeout(timer);
  }, [text, pauseMs]);
  return settled === text;
}
