/** Integrates Chart.js with Preact and with the style sheet's colors. */
import {
  BarController,
  BarElement,
  CategoryScale,
  Chart,
  Filler,
  LinearScale,
  LineController,
  LineElement,
  PointElement,
  Tooltip,
} from 'chart.js';
import type { ChartConfiguration } from 'chart.js';
import type { VNode } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';

Chart.register(BarController, BarElement, LineController, LineElement, PointElement);
Chart.register(CategoryScale, LinearScale, Filler, Tooltip);
Chart.defaults.animation = false;
Chart.defaults.maintainAspectRatio = false;

/** Resolves a color variable from the style sheet, such as `peer`, to `#rrggbb`. A canvas cannot use CSS variables. */
export function cssColor(name: string): string {
  const value = getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
  return value.length === 4 ? value.replaceAll(/\w/g, '$&$&') : value;
}

/** Renders a chart, and updates it in place so that an open tooltip stays open. `label` is its text alternative. */
export function Canvas(props: {
  label: string;
  isTall?: boolean;
  configure: () => ChartConfiguration<'bar'> | ChartConfiguration<'line'>;
}): VNode {
  const canvas = useRef<HTMLCanvasElement>(null);
  const chart = useRef<Chart | undefined>(undefined);
  const [, setDark] = useState<boolean>();
  useEffect(() => {
    const scheme = matchMedia('(prefers-color-scheme: dark)');
    const changed = (): void => setDark(scheme.matches);
    scheme.addEventListener('change', changed);
    return () => {
      scheme.removeEventListener('change', changed);
      chart.current?.destroy();
    };
  }, []);
  useLayoutEffect(() => {
    Chart.defaults.font.family = getComputedStyle(document.body).fontFamily;
    const config = props.configure() as ChartConfiguration;
    if (chart.current) Object.assign(chart.current, { data: config.data, options: config.options }).update();
    else if (canvas.current) chart.current = new Chart(canvas.current, config);
  });
  return (
    <div class={props.isTall ? 'chart tall' : 'chart'}>
      <canvas ref={canvas} role="img" aria-label={props.label} />
    </div>
  );
}

export interface LegendItem {
  readonly name: string;
  /** The name of a color variable in the style sheet. */
  readonly tone: string;
  readonly isDashed?: boolean;
}

export function Legend({ items }: { items: readonly LegendItem[] }): VNode {
  return (
    <ul class="legend">
      {items.map(({ name, tone, isDashed }) => (
        <li key={name}>
          <i class={isDashed ? 'dashed' : ''} style={{ [isDashed ? 'color' : 'background']: `var(--${tone})` }} />
          {name}
        </li>
      ))}
    </ul>
  );
}
