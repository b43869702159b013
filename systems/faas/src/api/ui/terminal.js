// Shows a task's output as a terminal would: with colours, and with progress bars that redraw their lines. The output becomes text nodes
// only, and its escape sequences can select nothing but the styles below. Other sequences, such as links, are dropped.

/** @typedef {{color?: string, background?: string, bold?: boolean, dim?: boolean, italic?: boolean, underline?: boolean, inverse?: boolean}} Style */
/** @typedef {{cells: {character: string, style: Style}[], element: HTMLElement}} Line */

/** Beyond either limit, the oldest lines are dropped. */
const LINES_MAX = 10_000;
const CHARACTERS_MAX = 256 * 1024;
/** A longer line continues on the next one. */
const LINE_LENGTH_MAX = 16 * 1024;
/** An escape sequence moves the cursor at most this far beyond the end of its line. */
const PADDING_MAX = 200;

// An unfinished sequence at the end of a piece of output is kept until the next piece arrives. All sequences have a bounded length, so that
// a stray escape character cannot hide the text after it.
/* eslint-disable no-control-regex */
const TOKEN = /\x1b\[([0-?]{0,64})[ -/]{0,2}([@-~])|\x1b\][^\x07\x1b\n]{0,2048}(?:\x07|\x1b\\)|\x1b[ -/]{0,2}[0-~]|[^]/gu;
const UNFINISHED = /\x1b(?:\[[0-?]{0,64}[ -/]{0,2}|\][^\x07\x1b\n]{0,2048}\x1b?|[ -/]{0,2})$/;
/* eslint-enable no-control-regex */

/** The eight normal and the eight bright colours. */
const PALETTE = [
  ...["#6b7686", "#f47067", "#57c27a", "#d9b44a", "#6ca4f8", "#c98bf0", "#4fc4d4", "#d0d6de"],
  ...["#8c97a6", "#ff9a92", "#7ee2a0", "#f2d675", "#9cc3ff", "#e0b3ff", "#86e1ec", "#ffffff"],
];

/** @type {Record<number, Style>} */
const ATTRIBUTES = {
  1: { bold: true },
  2: { dim: true },
  3: { italic: true },
  4: { underline: true },
  7: { inverse: true },
  22: { bold: false, dim: false },
  23: { italic: false },
  24: { underline: false },
  27: { inverse: false },
  39: { color: "" },
  49: { background: "" },
};

/** Returns one of the 256 colours of xterm: the palette, a cube of 6 × 6 × 6 colours, and 24 greys. */
function indexed_colour(index = 0) {
  if (index < 16) return PALETTE[index];
  const level = (/** @type {number} */ divisor) => [0, 95, 135, 175, 215, 255][Math.floor((index - 16) / divisor) % 6];
  return `rgb(${index < 232 ? [36, 6, 1].map(level) : Array(3).fill(8 + 10 * (index - 232))})`;
}

/**
 * Applies the parameters of a "select graphic rendition" sequence.
 * @param {Style} style
 * @param {string} parameters
 */
function restyle(style, parameters) {
  const list = parameters.split(";");
  while (list.length) {
    const [code, ...own] = String(list.shift()).split(":").map(Number);
    const part = Math.floor(code / 10) === 4 || code >= 100 ? "background" : "color";
    if (code === 0) {
      style = {};
    } else if (code === 38 || code === 48 || code === 58) {
      // A colour's arguments follow after colons or after semicolons. Code 58 is the colour of underlines, which is ignored.
      const [mode, ...values] = own.length ? own : list.splice(0, list[0] === "5" ? 2 : 4).map(Number);
      if (code !== 58) style = { ...style, [part]: mode === 5 ? indexed_colour(values[0]) : `rgb(${values.slice(-3)})` };
    } else if ([3, 4, 9, 10].includes(Math.floor(code / 10)) && code % 10 < 8) {
      style = { ...style, [part]: PALETTE[(code % 10) + (code >= 90 ? 8 : 0)] };
    } else {
      style = { ...style, ...ATTRIBUTES[code] };
    }
  }
  return style;
}

/**
 * @param {string} text
 * @param {Style} style
 */
function styled(text, { color = "", background = "", bold, dim, italic, underline, inverse }) {
  const span = document.createElement("span");
  span.textContent = text;
  Object.assign(span.style, {
    color: inverse ? background || "var(--ground)" : color || (background && "var(--ground)"),
    backgroundColor: inverse ? color || "var(--ink)" : background,
    fontWeight: bold ? "bold" : "",
    opacity: dim ? "0.7" : "",
    fontStyle: italic ? "italic" : "",
    textDecoration: underline ? "underline" : "",
  });
  return span;
}

/** Rebuilds a line's element, with one span for each run of characters that have the same style. */
function draw(/** @type {Line} */ { cells, element }) {
  element.replaceChildren();
  let text = "";
  cells.forEach(({ character, style }, column) => {
    text += character;
    if (cells[column + 1]?.style === style) return;
    element.append(styled(text, style));
    text = "";
  });
}

export class Terminal {
  #place;
  /** @type {Line[]} */
  #lines = [];
  /** @type {Set<Line>} */
  #changed = new Set();
  #row = 0;
  #column = 0;
  /** @type {Style} */
  #style = {};
  #unfinished = "";

  /** Empties `place`, and shows the output in it. */
  constructor(/** @type {HTMLElement} */ place) {
    this.#place = place;
    place.replaceChildren();
  }

  /** Adds a piece of output. Only the lines that change are redrawn, so a selection in the other lines survives. */
  write(/** @type {string} */ piece) {
    const text = this.#unfinished + piece;
    this.#unfinished = text.match(UNFINISHED)?.[0] ?? "";
    for (const [token, parameters, command] of text.slice(0, text.length - this.#unfinished.length).matchAll(TOKEN)) {
      if (command) this.#run(command, parameters);
      else this.#put(token);
    }
    this.#drop_old_lines();
    for (const line of this.#changed) draw(line);
    this.#changed.clear();
  }

  /** Returns the cells of the cursor's line, which will be redrawn. */
  #edit() {
    while (this.#lines.length <= this.#row) {
      const element = document.createElement("span");
      this.#place.append(...(this.#lines.length ? ["\n"] : []), element);
      this.#lines.push({ cells: [], element });
    }
    this.#changed.add(this.#lines[this.#row]);
    return this.#lines[this.#row].cells;
  }

  #put(/** @type {string} */ character) {
    if (character === "\n" || this.#column >= LINE_LENGTH_MAX) {
      this.#row += 1;
      this.#column = 0;
    }
    if (character === "\r") {
      this.#column = 0;
    } else if (character === "\b") {
      this.#column = Math.max(0, this.#column - 1);
    } else if (character >= " " || character === "\t") {
      const cells = this.#edit();
      while (cells.length < this.#column) cells.push({ character: " ", style: {} });
      cells[this.#column++] = { character, style: this.#style };
    }
  }

  /**
   * Runs a control sequence.
   * @param {string} command
   * @param {string} parameters
   */
  #run(command, parameters) {
    const count = parseInt(parameters) || 1;
    const column_max = (this.#lines[this.#row]?.cells.length ?? 0) + PADDING_MAX;
    if (command === "m") this.#style = restyle(this.#style, parameters);
    if (command === "A" || command === "F") this.#row = Math.max(0, this.#row - count);
    if (command === "B" || command === "E") this.#row = Math.max(this.#row, Math.min(this.#lines.length, this.#row + count));
    if (command === "E" || command === "F") this.#column = 0;
    if (command === "C") this.#column = Math.min(column_max, this.#column + count);
    if (command === "D") this.#column = Math.max(0, this.#column - count);
    if (command === "G") this.#column = Math.min(column_max, count - 1);
    if (command === "K" && parameters === "1") this.#edit().fill({ character: " ", style: {} }, 0, this.#column + 1);
    else if (command === "K") this.#edit().splice(parameters === "2" ? 0 : this.#column);
  }

  #drop_old_lines() {
    let first = this.#lines.length;
    let characters = 0;
    while (first > 0 && this.#lines.length - first < LINES_MAX && characters < CHARACTERS_MAX) {
      characters += this.#lines[--first].cells.length;
    }
    for (const line of this.#lines.splice(0, first)) {
      line.element.nextSibling?.remove();
      line.element.remove();
      this.#changed.delete(line);
    }
    this.#row = Math.max(0, this.#row - first);
  }
}
