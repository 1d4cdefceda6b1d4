// ask returns the JSON answer of 'saru web', or throws a sentence for the operator.
export async function ask(resource, options = { signal: AbortSignal.timeout(15000) }) {
  const headers = { Authorization: `Bearer ${location.hash.slice(1)}` };
  const answer = await fetch(`/api/${resource}`, { headers, ...options }).catch(() => {
    throw new Error("'saru web' does not answer; start it again, and open its new address");
  });
  if (!answer.ok) throw new Error((await answer.text()).trim());
  return answer.json();
}
