// Hooks that expose API requests as component state.

import { useEffect, useState } from "preact/hooks";
import { ApiError } from "./client";

export interface Loaded<T> {
  /** The latest response for the current inputs. It is kept if a later request fails. */
  data?: T;
  error?: Error;
  loading: boolean;
  reload: () => void;
}

/** Calls `load` whenever `inputs` change (compared as JSON), and again `everyMs` after each response. */
export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  inputs: unknown[],
  everyMs?: number,
): Loaded<T> {
  const key = JSON.stringify(inputs);
  const [round, setRound] = useState(0);
  const [state, setState] = useState<{ key?: string; round?: number; data?: T; error?: Error }>({});
  useEffect(() => {
    const abort = new AbortController();
    let timer: number | undefined;
    async function run() {
      try {
        const data = await load(abort.signal);
        if (abort.signal.aborted) return;
        setState({ key, round, data });
      } catch (error) {
        if (abort.signal.aborted) return;
        setState((old) => ({
          key,
          round,
          data: old.key === key ? old.data : undefined,
          error: error as Error,
        }));
        // Stop polling, because each request would make the browser prompt for a password again.
        if (error instanceof ApiError && error.status === 401) return;
      }
      if (everyMs) timer = window.setTimeout(run, everyMs);
    }
    run();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [key, round, everyMs]);
  const current = state.key === key ? state : {};
  return {
    data: current.data,
    error: current.error,
    loading: current.round !== round,
    reload: () => setRound((round) => round + 1),
  };
}

/** Tracks the state of a mutating request, and calls `onDone` if it succeeds. */
export function useAction(onDone?: () => void) {
  const [state, setState] = useState<{ busy?: boolean; error?: Error }>({});
  async function run(change: () => Promise<unknown>) {
    setState({ busy: true });
    try {
      await change();
      setState({});
      onDone?.();
    } catch (error) {
      setState({ error: error as Error });
    }
  }
  return { ...state, run };
}
