/** Building blocks shared by all console sections: the session context, polled queries, change requests and tables. */
import { createContext, Fragment } from 'preact';
import type { ComponentChildren, Provider, VNode } from 'preact';
import { useContext, useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import type { SessionSummary } from '@quarry/summaries';
import { isComplete, orderLines } from '@quarry/summaries/orders';
import type { OrderReport } from '@quarry/summaries/orders';
import { ApiError } from './api-client.ts';
import type { ApiClient } from './api-client.ts';
import type { PageClock } from './browser-clock.ts';
import { formatCount, formatTime, sentence } from './format.ts';
import { createPoller } from './poller.ts';
import type { Polled, Poller } from './poller.ts';

export interface PageContext {
  readonly client: ApiClient;
  readonly clock: PageClock;
  readonly session: SessionSummary | undefined;
  /** Called for every API error, so that the app can show the sign-in form when the token is invalid. */
  readonly onError: (error: ApiError) => void;
}

const Context = createContext<PageContext | undefined>(undefined);
export const PageProvider: Provider<PageContext | undefined> = Context.Provider;

export function usePage(): PageContext {
  const context = useContext(Context);
  if (!context) throw new TypeError('usePage must be called inside a PageProvider');
  return context;
}

export interface Query<T> extends Polled<T> {
  readonly refresh: () => void;
}

const NOTHING: Polled<never> = { value: undefined, atMs: undefined, error: undefined, nextAtMs: undefined };

/** Polls `path` while the component is mounted and the page is visible. Does not poll if `path` is undefined. */
export function useQuery<T>(path: string | undefined, everyMs: number): Query<T> {
  const { client, clock, onError } = usePage();
  const [polled, setPolled] = useState<Polled<T> & { readonly path?: string }>(NOTHING);
  const poller = useRef<Poller | undefined>(undefined);
  useEffect(() => {
    if (path === undefined) return undefined;
    const created = createPoller<T>(clock, {
      everyMs,
      read: (signal) => client.get<T>(path, signal),
      onChange(next) {
        setPolled({ ...next, path });
        if (next.error) onError(next.error);
      },
    });
    poller.current = created;
    const seen = (): void => created.setVisible(document.visibilityState === 'visible');
    document.addEventListener('visibilitychange', seen);
    seen();
    return () => {
      document.removeEventListener('visibilitychange', seen);
      created.stop();
    };
  }, [path, everyMs, client, clock]);
  return { ...(polled.path === path ? polled : NOTHING), refresh: () => poller.current?.now() };
}

/** Renders a query according to its state: loading, failed, stale or current. */
export function QueryContent<T>(props: {
  query: Query<T>;
  what: string;
  children: (value: T) => ComponentChildren;
}): VNode {
  const { value, error, atMs } = props.query;
  if (value === undefined) {
    if (error) return <p class="notice error">{sentence(error.message)}</p>;
    return (
      <p class="notice loading" role="status">
        Loading {props.what} …
      </p>
    );
  }
  return (
    <>
      {error && atMs !== undefined && (
        <p class="notice warning">
          Data from {formatTime(atMs)}: {error.message}.
        </p>
      )}
      {props.children(value)}
    </>
  );
}

/**
 * Sends a change request, and renders its result in `outcome`. `isDisabled` is true while a request is in flight, or if
 * the caller is not allowed to make changes. `done` is shown only if every host has applied the change.
 */
export interface Change {
  readonly isDisabled: boolean;
  readonly outcome: VNode;
  readonly run: (path: string, body: Readonly<Record<string, unknown>>, done: string) => void;
}

export function useChange(after: () => void = () => {}): Change {
  const { client, session, onError } = usePage();
  const [isBusy, setBusy] = useState(false);
  const [result, setResult] = useState<{ readonly isOk: boolean; readonly text: string }>();
  return {
    isDisabled: isBusy || session?.mayControl !== true,
    outcome: (
      <p role="status" class={result ? `notice ${result.isOk ? 'done' : 'error'}` : 'hidden'}>
        {result?.text}
      </p>
    ),
    run(path, body, done) {
      setBusy(true);
      client
        .post<OrderReport | undefined>(path, body)
        .then(
          (answer) => {
            const hosts = answer?.hosts ?? [];
            const isOk = isComplete(hosts);
            setResult({ isOk, text: [...(isOk ? [done] : []), ...orderLines(hosts)].join('\n') });
          },
          (error: unknown) => {
            setResult({ isOk: false, text: sentence(error instanceof Error ? error.message : String(error)) });
            if (error instanceof ApiError) onError(error);
          },
        )
        .finally(() => {
          setBusy(false);
          after();
        });
    },
  };
}

/** Shows a notice if the session is read-only. */
export function ReadOnly(): VNode | null {
  const { session } = usePage();
  if (session === undefined || session.mayControl) return null;
  return (
    <p class="notice">
      This session is read-only. To make changes, run <code>quarry console --role control</code>.
    </p>
  );
}

export interface Column<Row> {
  readonly title: string;
  readonly show: (row: Row) => ComponentChildren;
  /** The sort key. Strings sort ascending and numbers descending. A column without one is not sortable. */
  readonly by?: (row: Row) => string | number;
}

/** Maximum number of rendered rows. Users can reach the others through the search field. */
const MAX_ROWS = 100;

/**
 * Returns the class that controls a cell's line breaks, which CSS cannot choose by length. A long word, such as an ID or
 * a domain name, is split to make room for other columns. A short name or a date is not split at its hyphens.
 */
function wrappingOf(text: string): string {
  if (/\S{16}/.test(text)) return 'long';
  return text.length < 20 && text.includes('-') ? 'unbroken' : '';
}

/**
 * A searchable table. If `choose` is set, the first cell of each row is a button that selects the row, and `details`
 * is shown directly below the `chosen` row.
 */
export function Table<Row>(props: {
  label: string;
  /** The sentence that replaces a table without rows. */
  empty: string;
  rows: readonly Row[];
  columns: readonly Column<Row>[];
  keyOf: (row: Row) => string;
  /** Returns the text that a search is matched against. */
  textOf: (row: Row) => string;
  chosen?: string | undefined;
  choose?: (row: Row | undefined) => void;
  details?: ComponentChildren;
}): VNode {
  const { label, rows, columns, keyOf, textOf, chosen, choose, details } = props;
  const [find, setFind] = useState('');
  const [sorting, setSorting] = useState<Column<Row>['title']>();
  const found = useMemo(() => {
    const wanted = find.trim().toLowerCase();
    const by = columns.find(({ title }) => title === sorting)?.by;
    const matching = wanted === '' ? rows : rows.filter((row) => textOf(row).toLowerCase().includes(wanted));
    return by ? matching.toSorted((a, b) => compare(by(a), by(b))) : matching;
  }, [rows, find, sorting]);
  // The chosen row keeps its position until it is closed, even if a poll moves it or removes it from the list.
  const [opened, setOpened] = useState<{ readonly row: Row; readonly position: number }>();
  let shown = found.slice(0, MAX_ROWS);
  if (opened && keyOf(opened.row) === chosen) {
    const current = rows.find((row) => keyOf(row) === chosen) ?? opened.row;
    shown = shown.filter((row) => row !== current).toSpliced(opened.position, 0, current);
  }
  const open = (row: Row | undefined, position = 0): void => {
    setOpened(row && { row, position });
    choose?.(row);
  };
  const body = useRef<HTMLTableSectionElement>(null);
  useLayoutEffect(() => {
    for (const cell of body.current?.querySelectorAll('tr:not(.opened) > td') ?? [])
      cell.className = wrappingOf(cell.textContent);
  });
  if (rows.length === 0 && shown.length === 0) return <p class="notice">{props.empty}</p>;
  return (
    <>
      <div class="tools">
        <label>
          Search{' '}
          <input
            type="search"
            value={find}
            onInput={(event) => {
              open(undefined);
              setFind(event.currentTarget.value);
            }}
          />
        </label>
        <p class="quiet" role="status">
          {formatCount(found.length)} of {formatCount(rows.length)}
          {found.length > MAX_ROWS && `, showing the first ${MAX_ROWS}`}
        </p>
      </div>
      <div class="scroll card" tabIndex={0} role="group" aria-label={label}>
        <table>
          <thead>
            <tr>
              {columns.map(({ title, by }) => (
                <th key={title} scope="col" aria-sort={by && (title === sorting ? 'other' : 'none')}>
                  {by ? (
                    <button
                      type="button"
                      class="link"
                      onClick={() => {
                        open(undefined);
                        setSorting(title);
                      }}
                    >
                      {title}
                    </button>
                  ) : (
                    title
                  )}
                </th>
              ))}
            </tr>
          </thead>
          <tbody ref={body}>
            {shown.map((row, position) => {
              const isChosen = chosen === keyOf(row);
              return (
                <Fragment key={keyOf(row)}>
                  <tr class={isChosen ? 'chosen' : undefined}>
                    {columns.map(({ title, show }, index) => (
                      <td key={title}>
                        {choose && index === 0 ? (
                          <button
                            type="button"
                            class="link"
                            aria-expanded={isChosen}
                            onClick={() => open(isChosen ? undefined : row, position)}
                          >
                            {show(row)}
                          </button>
                        ) : (
                          show(row)
                        )}
                      </td>
                    ))}
                  </tr>
                  {isChosen && details && <DetailsRow columns={columns.length}>{details}</DetailsRow>}
                </Fragment>
              );
            })}
          </tbody>
        </table>
      </div>
    </>
  );
}

/** Scrolls its content into view when it opens, and when it grows while its top is in view. */
function DetailsRow({ columns, children }: { columns: number; children: ComponentChildren }): VNode {
  const content = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const element = content.current;
    if (!element) return undefined;
    const reveal = (): void => element.scrollIntoView({ block: 'nearest' });
    reveal();
    const observer = new ResizeObserver(() => {
      const { top } = element.getBoundingClientRect();
      if (top > 0 && top < innerHeight) reveal();
    });
    observer.observe(element);
    return () => observer.disconnect();
  }, []);
  return (
    <tr class="opened">
      <td colSpan={columns}>
        <div ref={content}>{children}</div>
      </td>
    </tr>
  );
}

function compare(a: string | number, b: string | number): number {
  return typeof a === 'number' && typeof b === 'number'
    ? b - a
    : String(a).localeCompare(String(b), 'en', { numeric: true });
}
