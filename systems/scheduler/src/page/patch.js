// Updates a part of the page in place. The nodes that stay keep their scroll position, the focus and the user's selection.

/** Returns the keys by which nodes are matched: an element's `data-id`, or else its position among the nodes of its kind. */
function by_key(/** @type {Node} */ parent) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  const entry = (/** @type {ChildNode} */ node) => {
    const kind = `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-id") : ""}`;
    counts.set(kind, (counts.get(kind) ?? 0) + 1);
    return /** @type {const} */ ([`${kind} ${counts.get(kind)}`, node]);
  };
  return new Map(Array.from(parent.childNodes, entry));
}

function patch_node(/** @type {Node} */ node, /** @type {Node} */ fresh) {
  if (node.isEqualNode(fresh)) return;
  if (!(node instanceof Element && fresh instanceof Element)) {
    node.nodeValue = fresh.nodeValue;
    return;
  }
  // A button stays disabled while its request is in progress.
  for (const name of node.getAttributeNames()) if (name !== "disabled" && !fresh.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  // output.js fills the elements of this class.
  if (!node.classList.contains("live")) patch(node, fresh);
}

/** Makes the children of `parent` equal to those of `fresh`, which may lose its children. */
export function patch(/** @type {Node} */ parent, /** @type {Node} */ fresh) {
  const present = by_key(parent);
  const wanted = by_key(fresh);
  for (const [key, node] of present) if (!wanted.has(key)) node.remove();
  let next = parent.firstChild;
  for (const [key, fresh_node] of wanted) {
    const node = present.get(key) ?? fresh_node;
    patch_node(node, fresh_node);
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}
