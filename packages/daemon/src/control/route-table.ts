import type { ControlRoute } from './control-call.ts';

interface FoundRoute {
  readonly route: ControlRoute;
  readonly rest: string;
}

/** Below this only what is named is found: a page that is served for every other path must not answer for the interface. */
const INTERFACE = '/v1/';

export type RouteTable = ReturnType<typeof createRouteTable>;

/** @throws TypeError for two routes with the same method and path */
export function createRouteTable(routes: readonly ControlRoute[]) {
  const exact = new Map<string, ControlRoute>();
  const below: { readonly prefix: string; readonly route: ControlRoute }[] = [];
  for (const route of routes) {
    const key = `${route.method} ${route.path}`;
    if (exact.has(key)) throw new TypeError(`two control routes are ${key}`);
    exact.set(key, route);
    if (route.path.endsWith('/*')) below.push({ prefix: route.path.slice(0, -1), route });
  }
  below.sort((a, b) => b.prefix.length - a.prefix.length);
  return {
    /** Undefined where no route has that method and path. */
    find(method: string, pathname: string): FoundRoute | undefined {
      const named = exact.get(`${method} ${pathname}`);
      if (named) return { route: named, rest: '' };
      const found = below.find(
        ({ prefix, route }) =>
          route.method === method &&
          pathname.startsWith(prefix) &&
          (prefix.startsWith(INTERFACE) || !pathname.startsWith(INTERFACE)),
      );
      if (!found) return undefined;
      const rest = decoded(pathname.slice(found.prefix.length));
      return rest === undefined ? undefined : { route: found.route, rest };
    },
  };
}

function decoded(text: string): string | undefined {
  try {
    return decodeURIComponent(text);
  } catch {
    return undefined;
  }
}
