// What moves on the console's pages. Without it they are read by loading them again.
'use strict';

/** Behind the # of a link stands what no server and no log is to see: a key. It goes into the form, which posts it. */
function followLink() {
  const form = document.querySelector('form[data-from-link]');
  const parts = new URLSearchParams(location.hash.slice(1));
  if (!form || !parts.has('key')) return;
  for (const name of ['topic', 'group', 'key']) form.elements[name].value = parts.get(name) ?? '';
  history.replaceState(null, '', location.pathname);
  form.requestSubmit();
}

/** Whoever signs in on the way to a key still gets there. */
function signIn() {
  const form = document.querySelector('form[data-keep-fragment]');
  if (!form) return;
  // Browsers leave the session out where another site's link led here; from this page they send it.
  if (form.dataset.askAgain) location.replace(form.dataset.askAgain + '?again' + location.hash);
  form.action += location.hash;
}

/** Calls `task` every so often while somebody can see the page and has not paused it; at once when that begins again. */
function whileSeen(everyMs, task) {
  const pause = document.querySelector('[data-pause]');
  const isWanted = () => !document.hidden && pause.getAttribute('aria-pressed') !== 'true';
  let timer;
  const go = async () => {
    clearTimeout(timer);
    if (!isWanted()) return;
    await task();
    clearTimeout(timer);
    timer = setTimeout(go, everyMs);
  };
  document.addEventListener('visibilitychange', go);
  pause.addEventListener('click', () => setTimeout(go));
  timer = setTimeout(go, everyMs);
  return go;
}

async function ask(path) {
  const answer = await fetch(path, { signal: AbortSignal.timeout(5000) });
  if (answer.status === 401) location.reload();
  if (!answer.ok) throw new Error(`${path}: ${answer.status}`);
  return answer;
}

function overview() {
  const live = document.querySelector('[data-live]');
  if (!live) return;
  const stale = document.querySelector('[data-stale]');
  const pause = document.querySelector('[data-pause]');
  pause.hidden = false;
  pause.addEventListener('click', () => {
    const isPaused = pause.getAttribute('aria-pressed') === 'true';
    pause.setAttribute('aria-pressed', String(!isPaused));
  });
  whileSeen(1000, async () => {
    try {
      const html = await (await ask(live.dataset.live)).text();
      Idiomorph.morph(live, html, { morphStyle: 'innerHTML', callbacks: { beforeNodeMorphed: (node) => node.id !== 'hour' } });
      stale.hidden = true;
    } catch {
      stale.hidden = false;
    }
  });
  pictureOfTheHour();
}

/** Label formats by the seconds between two ticks. */
const TIME_LABELS = [[60, '{HH}:{mm}'], [1, '{HH}:{mm}:{ss}']];

function pictureOfTheHour() {
  const section = document.querySelector('[data-hour]');
  const place = section.querySelector('div');
  const dashes = [[], [8, 4], [2, 4], [12, 4, 2, 4]];
  let plot;
  let names = '';

  const draw = (homes, data) => {
    const style = getComputedStyle(document.documentElement);
    const colour = (name) => style.getPropertyValue(name).trim();
    const axis = { stroke: colour('--soft'), grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false }, font: '12px system-ui' };
    const series = homes.map((home, n) => ({
      label: home.name,
      stroke: colour(`--line-${(n % 4) + 1}`),
      dash: dashes[n % dashes.length],
      width: 2,
      value: (_, rate) => (rate == null ? '–' : `${rate}%`),
    }));
    plot?.destroy();
    plot = new uPlot({
      width: place.clientWidth,
      height: 200,
      tzDate: (at) => uPlot.tzDate(new Date(at * 1000), 'Etc/UTC'),
      scales: { x: { range: (_, first, last) => [first, last] }, y: { range: [0, 100] } },
      axes: [{ ...axis, space: 80, values: TIME_LABELS }, { ...axis, size: 48, values: (_, rates) => rates.map((rate) => `${rate}%`) }],
      series: [{ label: 'UTC', value: '{HH}:{mm}:{ss}' }, ...series],
    }, data, place);
  };

  const refresh = async (anew) => {
    const { homes, step_seconds: step } = await (await ask(section.dataset.hour)).json();
    const steps = Math.max(...homes.map((home) => home.rates.length));
    if (steps === 0) return;
    section.hidden = false;
    const now = Math.floor(Date.now() / 1000);
    // Each rate is plotted at the end of its step. The first is repeated at its start, so that one step already draws a line.
    const times = Array.from({ length: steps + 1 }, (_, n) => now - (steps - n) * step);
    const padded = homes.map((home) => [...Array(steps - home.rates.length).fill(null), ...home.rates]);
    const data = [times, ...padded.map((rates) => [rates[0], ...rates])];
    const are = homes.map((home) => home.name).join();
    if (plot && are === names && !anew) plot.setData(data);
    else draw(homes, data);
    names = are;
  };
  const quietly = (anew) => refresh(anew).catch(() => {});

  quietly();
  whileSeen(10000, () => quietly());
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => quietly(true));
  new ResizeObserver(() => plot?.setSize({ width: place.clientWidth, height: 200 })).observe(place);
}

signIn();
followLink();
overview();
