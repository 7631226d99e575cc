/// A sample's value. Prometheus keeps every value as an `f64`.
pub trait Number {
    /// The nearest `f64`. `true` is 1.
    fn to_f64(&self) -> f64;
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Number for $integer {
            fn to_f64(&self) -> f64 {
                *self as f64
            }
        }
    )*};
}

integers!(u8, u16, u32, u64, usize, i32, i64);

impl Number for f64 {
    fn to_f64(&self) -> f64 {
        *self
    }
}

impl Number for bool {
    fn to_f64(&self) -> f64 {
        f64::from(u8::from(*self))
    }
}

impl<T: Number> Number for &T {
    fn to_f64(&self) -> f64 {
        T::to_f64(self)
    }
}
