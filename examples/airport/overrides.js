// The number of times that each person has overridden the allocation of a stand.
fromCategory("flightleg").when({
  $init: () => ({}),
  StandChanged(counts, event) {
    const who = event.metadata?.by ?? "unknown";
    counts[who] = (counts[who] ?? 0) + 1;
  },
});
